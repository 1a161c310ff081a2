package interceptor

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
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
	minHeartbeatStep = time.Minute
	heartbeatPeriod  = minHeartbeatStep + 5*time.Second
	// The server rejects an expected finish that has passed when the write arrives.
	minFinishLead      = 3 * time.Second
	maxBackoff         = time.Minute
	callTimeout        = 30 * time.Second
	maxMessageBytes    = 32768
	restoredAnnotation = "evictionrequest.coordination.k8s.io/restored"
	blockedCondition   = "InterceptorBlocked"
	// The interceptors that the deadline of bridgeRequester does not skip, separated by commas.
	blockingAnnotation = "evictionrequest.coordination.k8s.io/blocking-interceptors"
	bridgeRequester    = "eviction-bridge.drydock"
)

var word = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9]{0,62}$`)

// ErrNotActive means that the request no longer waits for this interceptor.
var ErrNotActive = errors.New("the interceptor is no longer active for this request")

// End says why a turn is over. It is also the cause of the turn's context.
type End string

const (
	// Completed means that the function succeeded, and the completion is stored.
	Completed End = "the interceptor has completed"
	// Canceled means that all requesters withdrew, or the request was deleted.
	Canceled End = "the eviction request was canceled"
	// PodGone means that the pod was deleted, or has terminated.
	PodGone End = "the pod is gone"
	// Skipped means that the eviction continues without this interceptor, because a deadline passed.
	Skipped End = "the interceptor was skipped"
	// Stopped means that the program stops, or that the request was restored from a backup and awaits confirmation. The
	// turn may be resumed.
	Stopped End = "the turn was stopped"
)

func (e End) Error() string { return string(e) }

// Turn is the time during which a request waits for this interceptor.
type Turn struct {
	// Request is the request as it was when the turn began. Request.Spec.Target.Pod names the pod.
	Request     *v1alpha3.EvictionRequest
	interceptor *Interceptor
	ctx         context.Context
	end         context.CancelCauseFunc
	watched     atomic.Pointer[v1alpha3.EvictionRequest]
	succeeded   atomic.Bool
}

func newTurn(ctx context.Context, i *Interceptor, request *v1alpha3.EvictionRequest) *Turn {
	t := &Turn{Request: request.DeepCopy(), interceptor: i}
	t.ctx, t.end = context.WithCancelCause(ctx)
	t.watched.Store(request)
	return t
}

// Now is the server's time.
func (t *Turn) Now() time.Time {
	return time.Now().Add(time.Duration(t.interceptor.skew.Load()))
}

// Deadline is when the interceptor will be skipped, by the clock of [Turn.Now]: the earliest deadline of the requesters, if
// one has any. It can change during the turn. If the EvictionInterceptor has onFailure: Block, the deadline of another
// program's drain counts only under a spot notice.
func (t *Turn) Deadline() (deadline time.Time, ok bool) {
	request := t.watched.Load()
	blocks := slices.Contains(strings.Split(request.Annotations[blockingAnnotation], ","), t.interceptor.name)
	for _, requester := range request.Spec.Requesters {
		if blocks && requester.Name == bridgeRequester {
			continue
		}
		if requester.Deadline != nil && (!ok || requester.Deadline.Time.Before(deadline)) {
			deadline, ok = requester.Deadline.Time, true
		}
	}
	return deadline, ok
}

// Ended waits until the turn is over. To clean up after a cancellation, call it in a goroutine of its own, or once the
// function's context is done.
func (t *Turn) Ended() End {
	<-t.ctx.Done()
	end := Stopped
	errors.As(context.Cause(t.ctx), &end)
	return end
}

// Progress sets the message that people see, and ends [Turn.Blocked].
func (t *Turn) Progress(ctx context.Context, message string) error {
	return t.write(ctx, report{says: true, message: message})
}

// Blocked is like [Turn.Progress], and makes the request Blocked with this reason and message. The reason is one word of up
// to 63 letters and digits, such as NoShardTarget. Any other becomes InterceptorBlocked.
func (t *Turn) Blocked(ctx context.Context, reason, message string) error {
	if !word.MatchString(reason) {
		reason = blockedCondition
	}
	return t.write(ctx, report{says: true, message: message, blocked: reason})
}

// ExpectFinish tells people when the interceptor expects to complete, by the clock of [Turn.Now]. A time that has passed
// withdraws the estimate.
func (t *Turn) ExpectFinish(ctx context.Context, at time.Time) error {
	return t.write(ctx, report{finish: &at})
}

// ForbidCancellation must succeed before a step that cannot be undone.
func (t *Turn) ForbidCancellation(ctx context.Context) error {
	return t.write(ctx, report{policy: "Forbid"})
}

// AllowCancellation lets requesters cancel again.
func (t *Turn) AllowCancellation(ctx context.Context) error {
	return t.write(ctx, report{policy: "Allow"})
}

// observe takes a version of the request from the watch, and ends the turn if that says so.
func (t *Turn) observe(request *v1alpha3.EvictionRequest) {
	t.watched.Store(request)
	name := t.interceptor.name
	// The controller also sets the completion time of some interceptors that it skips.
	if t.succeeded.Load() && slices.ContainsFunc(request.Status.Interceptors, func(entry v1alpha3.InterceptorStatus) bool {
		return entry.Name == name && entry.CompletionTime != nil
	}) {
		t.end(Completed)
	} else if activeEntry(request, name) < 0 {
		t.end(cmp.Or(interruption(request), Skipped))
	}
}

func (t *Turn) run() {
	ctx := t.ctx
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
	t.succeeded.Store(succeeded)
	if succeeded && t.retry(ctx, func() error { return t.write(ctx, report{says: true, message: message, complete: true}) }) {
		t.end(Completed)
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
		patch, err := r.patch(&current, index, metav1.NewTime(t.Now()))
		if err != nil {
			return err
		}
		return i.client.Patch(types.JSONPatchType).Namespace(namespace).Resource(resource).Name(name).SubResource("status").
			Body(patch).Do(ctx).Error()
	})
}

// report is one write of the status. Each includes a heartbeat if one is due.
type report struct {
	// says is set if message and blocked replace what was reported before. An empty message keeps the old one.
	says, complete bool
	// blocked is the reason of the condition InterceptorBlocked.
	message, blocked, policy string
	finish                   *time.Time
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
	message := strings.ToValidUTF8(r.message[:min(len(r.message), maxMessageBytes)], "")
	if message != "" {
		set(path+"message", message)
	}
	conditions := append([]metav1.Condition{}, request.Status.Conditions...)
	if r.blocked != "" {
		meta.SetStatusCondition(&conditions, metav1.Condition{
			Type: blockedCondition, Status: metav1.ConditionTrue, Reason: r.blocked, Message: message, LastTransitionTime: now,
		})
		set("/status/conditions", conditions)
	} else if r.says && meta.RemoveStatusCondition(&conditions, blockedCondition) {
		set("/status/conditions", conditions)
	}
	if r.finish != nil && r.finish.Sub(now.Time) >= minFinishLead {
		set(path+"expectedFinishTime", metav1.NewTime(*r.finish))
	} else if r.finish != nil && entry.ExpectedFinishTime != nil {
		operations = append(operations, map[string]any{"op": "remove", "path": path + "expectedFinishTime"})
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

// interruption says why no interceptor is to act on the request, and is empty otherwise.
func interruption(request *v1alpha3.EvictionRequest) End {
	status := request.Status
	withdrawn := len(request.Spec.Requesters) == 0 && status.EvictionRequestCancellationPolicy != "Forbid"
	deleted := request.DeletionTimestamp != nil && !slices.Contains(request.Finalizers, instigatorsFinalizer)
	switch {
	case meta.IsStatusConditionTrue(status.Conditions, "Evicted"):
		return PodGone
	case withdrawn || deleted || meta.IsStatusConditionTrue(status.Conditions, "Canceled"):
		return Canceled
	case metav1.HasAnnotation(request.ObjectMeta, restoredAnnotation):
		return Stopped
	}
	return ""
}

// activeEntry returns the interceptor's index in status.interceptors, or -1 unless the request waits for it.
func activeEntry(request *v1alpha3.EvictionRequest, name string) int {
	status := request.Status
	if interruption(request) != "" || !slices.Contains(status.ActiveInterceptors, name) {
		return -1
	}
	return slices.IndexFunc(status.Interceptors, func(entry v1alpha3.InterceptorStatus) bool {
		return entry.Name == name && entry.CompletionTime == nil
	})
}
