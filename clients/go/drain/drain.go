// Package drain drains nodes, and waits for the result. The role drydock-node-operator has the permissions.
package drain

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	"k8s.io/klog/v2"

	"drydock.example.com/clients/go/coordination/v1alpha3"
)

const (
	resource = "nodemaintenances"
	// Unlike a watch, a read is never behind, and needs no resumption after an outage.
	poll        = time.Second
	callTimeout = 30 * time.Second
)

var (
	// ErrNoNodes means that the drain names no node.
	ErrNoNodes = errors.New("the drain names no node")
	// ErrUnknownNodes means that some of the nodes do not exist. The others are drained.
	ErrUnknownNodes = errors.New("some of the nodes do not exist")
	// ErrNameInUse means that a NodeMaintenance of this name exists, and does not drain the same nodes and pods.
	ErrNameInUse = errors.New("another NodeMaintenance has this name")
	// ErrEnded means that somebody has completed or deleted the NodeMaintenance, so the nodes return to service.
	ErrEnded = errors.New("the NodeMaintenance was completed or deleted")
)

// TimeoutError means that the context has ended, and the drain goes on.
type TimeoutError struct {
	// Blockers are those of the last read. There are none if the drain is only slow.
	Blockers []v1alpha3.Blocker
	cause    error
}

func (e *TimeoutError) Error() string {
	text := "the nodes are not drained yet"
	for _, blocker := range e.Blockers {
		text += fmt.Sprintf("; %s: %s", blocker.Reason, blocker.Message)
	}
	return text
}

// Unwrap returns the error of the context.
func (e *TimeoutError) Unwrap() error { return e.cause }

// Drain is the drain of some nodes by a NodeMaintenance.
type Drain struct {
	// Name is the name of the NodeMaintenance.
	Name  string
	Nodes []string
	// Options has the other fields of the maintenance's spec, such as its Reason. NodeSelector and Stage are ignored.
	Options v1alpha3.NodeMaintenanceSpec
}

// Run creates the NodeMaintenance, and returns nil once the nodes are drained. They stay out of service until the
// maintenance is completed or deleted. If that maintenance already drains the same nodes, Run only waits for it, so repeat
// the call after a timeout or a restart of your program.
//
// Run waits until the context ends, also through outages of the API, and then returns a [*TimeoutError]. An outage is an
// error only if it lasts for the whole time. An error that a retry would not cure is returned at once.
func (d Drain) Run(ctx context.Context, config *rest.Config) error {
	if len(d.Nodes) == 0 {
		return ErrNoNodes
	}
	client, err := v1alpha3.NewRESTClient(config)
	if err != nil {
		return fmt.Errorf("create the client: %w", err)
	}
	d.Nodes = slices.Compact(slices.Sorted(slices.Values(d.Nodes)))
	var uid types.UID
	var waiting *TimeoutError
	var outage error
	for {
		current, err := d.read(ctx, client, uid)
		switch {
		case err == nil && isDrained(current):
			// Drained says nothing about a node whose name is misspelled.
			if found := current.Status.SelectedNodes; found == nil || int(*found) < len(d.Nodes) {
				return ErrUnknownNodes
			}
			return nil
		case err == nil:
			uid, waiting = current.UID, &TimeoutError{Blockers: current.Status.Blockers}
		case !isTransient(err):
			return err
		case ctx.Err() == nil:
			outage = err
			klog.FromContext(ctx).Error(err, "A call for the NodeMaintenance failed, retrying", "name", d.Name)
		}
		select {
		case <-time.After(poll):
		case <-ctx.Done():
			if waiting == nil {
				return errors.Join(ctx.Err(), outage)
			}
			waiting.cause = ctx.Err()
			return waiting
		}
	}
}

// read returns the maintenance while it drains. uid is its UID, once it is known to exist.
func (d Drain) read(ctx context.Context, client rest.Interface, uid types.UID) (*v1alpha3.NodeMaintenance, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	wanted, found := d.maintenance(), &v1alpha3.NodeMaintenance{}
	if uid == "" {
		if err := client.Post().Resource(resource).Body(wanted).Do(ctx).Into(found); !apierrors.IsAlreadyExists(err) {
			return found, err
		}
	}
	err := client.Get().Resource(resource).Name(d.Name).Do(ctx).Into(found)
	draining := found.Spec.Stage == "Drain" && found.DeletionTimestamp == nil
	switch {
	case uid != "" && (isGone(err) || err == nil && (found.UID != uid || !draining)):
		return nil, ErrEnded
	case uid == "" && err == nil && !(draining && equality.Semantic.DeepEqual(found.Spec.NodeSelector, wanted.Spec.NodeSelector) &&
		equality.Semantic.DeepEqual(found.Spec.PodSelector, wanted.Spec.PodSelector)):
		return nil, ErrNameInUse
	}
	return found, err
}

func (d Drain) maintenance() *v1alpha3.NodeMaintenance {
	spec := d.Options
	spec.Stage, spec.NodeSelector = "Drain", &corev1.NodeSelector{}
	// A requirement on a field takes one value, so each node has its own term.
	for _, node := range d.Nodes {
		spec.NodeSelector.NodeSelectorTerms = append(spec.NodeSelector.NodeSelectorTerms, corev1.NodeSelectorTerm{
			MatchFields: []corev1.NodeSelectorRequirement{{Key: "metadata.name", Operator: corev1.NodeSelectorOpIn, Values: []string{node}}},
		})
	}
	return &v1alpha3.NodeMaintenance{ObjectMeta: metav1.ObjectMeta{Name: d.Name}, Spec: spec}
}

func isDrained(maintenance *v1alpha3.NodeMaintenance) bool {
	drained := meta.FindStatusCondition(maintenance.Status.Conditions, "Drained")
	return drained != nil && drained.Status == metav1.ConditionTrue && drained.ObservedGeneration == maintenance.Generation
}

// A 404 that names no object means that the API is not served at the moment, and says nothing about the object. If such
// a response is plain text, client-go fills in the name itself.
func isGone(err error) bool {
	var status *apierrors.StatusError
	return apierrors.IsNotFound(err) && !apierrors.IsUnexpectedServerError(err) && errors.As(err, &status) &&
		status.ErrStatus.Details != nil && status.ErrStatus.Details.Name != ""
}

func isTransient(err error) bool {
	var status *apierrors.StatusError
	if !errors.As(err, &status) {
		return !errors.Is(err, ErrEnded) && !errors.Is(err, ErrNameInUse)
	}
	code := status.ErrStatus.Code
	return code == http.StatusNotFound || code == http.StatusTooManyRequests || code >= http.StatusInternalServerError
}
