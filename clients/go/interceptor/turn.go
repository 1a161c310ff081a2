package interceptor

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/util/retry"
	"k8s.io/klog/v2"

	"drydock.example.com/clients/go/coordination/v1alpha3"
)

const (
	// The server rejects heartbeats that are closer together.
	minHeartbeatStep   = time.Minute
	heartbeatPeriod    = minHeartbeatStep + 5*time.Second
	maxBackoff         = time.Minute
	callTimeout        = 30 * time.Second
	maxMessageBytes    = 32768
	restoredAnnotation = "evictionrequest.coordination.k8s.io/restored"
)

// ErrNotActive means that the request no longer waits for this interceptor.
var ErrNotActive = errors.New("the interceptor is no longer active for this request")

// Turn is the time during which a request waits for this interceptor.
type Turn struct {
	// Request is the request as it was when the turn began. Request.Spec.Target.Pod names the pod.
	Request     *v1alpha3.EvictionRequest
	interceptor *Interceptor
}

// Progress sets the message that people see.
func (t *Turn) Progress(ctx context.Context, message string) error {
	return t.write(ctx, report{message: message})
}

// ForbidCancellation must succeed before a step that cannot be undone.
func (t *Turn) ForbidCancellation(ctx context.Context) error {
	return t.write(ctx, report{policy: "Forbid"})
}

// AllowCancellation lets requesters cancel again.
func (t *Turn) AllowCancellation(ctx context.Context) error {
	return t.write(ctx, report{policy: "Allow"})
}

func (t *Turn) run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		for sleep(ctx, heartbeatPeriod) {
			t.retry(ctx, func() error { return t.write(ctx, report{}) })
		}
	}()
	var message string
	succeeded := t.retry(ctx, func() (err error) {
		// The fence: the watch may be behind, and only a conditional write proves that the turn is still ours.
		if err := t.write(ctx, report{}); err != nil {
			return err
		}
		if message, err = t.interceptor.intercept(ctx, t); err != nil {
			return errors.Join(err, t.Progress(ctx, "Retrying after an error: "+err.Error()))
		}
		return nil
	})
	if succeeded {
		t.retry(ctx, func() error { return t.write(ctx, report{message: message, complete: true}) })
	}
}

// retry reports whether the step succeeded before the turn ended.
func (t *Turn) retry(ctx context.Context, step func() error) bool {
	for backoff := time.Second; ; backoff = min(2*backoff, maxBackoff) {
		err := step()
		if err == nil {
			return true
		}
		if ctx.Err() == nil && !errors.Is(err, ErrNotActive) {
			klog.FromContext(ctx).Error(err, "Interceptor failed, retrying", "request", klog.KObj(t.Request))
		}
		if !sleep(ctx, backoff) {
			return false
		}
	}
}

func sleep(ctx context.Context, duration time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(duration):
		return true
	}
}

func (t *Turn) write(ctx context.Context, r report) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	i, namespace, name := t.interceptor, t.Request.Namespace, t.Request.Name
	return retry.RetryOnConflict(retry.DefaultBackoff, func() error {
		var current v1alpha3.EvictionRequest
		if err := i.client.Get().Namespace(namespace).Resource(resource).Name(name).Do(ctx).Into(&current); err != nil {
			return err
		}
		index := activeEntry(&current, i.name)
		if index < 0 || current.UID != t.Request.UID {
			return ErrNotActive
		}
		now := time.Now()
		if date := i.serverTime.Load(); date != nil {
			now = *date
		}
		patch, err := r.patch(&current, index, metav1.NewTime(now))
		if err != nil {
			return err
		}
		return i.client.Patch(types.JSONPatchType).Namespace(namespace).Resource(resource).Name(name).SubResource("status").
			Body(patch).Do(ctx).Error()
	})
}

// report is one write of the status. Each includes a heartbeat if one is due.
type report struct {
	message, policy string
	complete        bool
}

func (r report) patch(request *v1alpha3.EvictionRequest, index int, now metav1.Time) ([]byte, error) {
	var operations []map[string]any
	set := func(path string, value any) {
		operations = append(operations, map[string]any{"op": "add", "path": path, "value": value})
	}
	entry, path := request.Status.Interceptors[index], fmt.Sprintf("/status/interceptors/%d/", index)
	set("/metadata/resourceVersion", request.ResourceVersion)
	if entry.StartTime == nil {
		set(path+"startTime", now)
	}
	if entry.HeartbeatTime == nil || now.Sub(entry.HeartbeatTime.Time) >= minHeartbeatStep {
		set(path+"heartbeatTime", now)
	}
	if r.message != "" {
		set(path+"message", strings.ToValidUTF8(r.message[:min(len(r.message), maxMessageBytes)], ""))
	}
	if r.policy != "" {
		set("/status/evictionRequestCancellationPolicy", r.policy)
	}
	if r.complete {
		set(path+"completionTime", now)
	}
	return json.Marshal(operations)
}

// A request that was deleted as an Evacuation continues while it has this finalizer.
const instigatorsFinalizer = "evacuation.coordination.k8s.io/instigators"

// activeEntry returns the interceptor's index in status.interceptors, or -1 unless the request waits for it.
func activeEntry(request *v1alpha3.EvictionRequest, name string) int {
	status := request.Status
	wanted := len(request.Spec.Requesters) > 0 || status.EvictionRequestCancellationPolicy == "Forbid"
	ended := (request.DeletionTimestamp != nil && !slices.Contains(request.Finalizers, instigatorsFinalizer)) ||
		meta.IsStatusConditionTrue(status.Conditions, "Evicted") || meta.IsStatusConditionTrue(status.Conditions, "Canceled")
	if !wanted || ended || metav1.HasAnnotation(request.ObjectMeta, restoredAnnotation) ||
		!slices.Contains(status.ActiveInterceptors, name) {
		return -1
	}
	return slices.IndexFunc(status.Interceptors, func(entry v1alpha3.InterceptorStatus) bool {
		return entry.Name == name && entry.CompletionTime == nil
	})
}
