// Package interceptor calls one function for each pod whose eviction waits for an interceptor, and handles the protocol
// around it: the watch, the fence, heartbeats, cancellation, clock skew and resumption after a restart.
package interceptor

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"drydock.example.com/clients/go/coordination/v1alpha3"
)

const resource = "evictionrequests"

// Func prepares a pod for its eviction, and returns the message with which the interceptor completes.
//
// It must be idempotent: it is called again after an error, with backoff, and after a restart. Its context is canceled
// when the request is canceled or deleted, the pod is gone, the interceptor is skipped, or the program stops.
// [Turn.Ended] tells these apart.
type Func func(ctx context.Context, turn *Turn) (string, error)

// Interceptor is a Runnable of controller-runtime. Run one replica, or elect a leader.
type Interceptor struct {
	client          rest.Interface
	namespace, name string
	intercept       Func
	// How far the server's clock is ahead, as a Duration. The server rejects times that differ from its own.
	skew atomic.Int64
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(request *http.Request) (*http.Response, error) { return f(request) }

// New returns the interceptor with this name for one namespace, or for all if namespace is empty.
func New(config *rest.Config, namespace, name string, intercept Func) (*Interceptor, error) {
	i := &Interceptor{namespace: namespace, name: name, intercept: intercept}
	config = rest.CopyConfig(config)
	// A write that waited for a rate limiter would carry a stale time. The server has its own flow control.
	config.QPS, config.RateLimiter = -1, nil
	config.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(request *http.Request) (*http.Response, error) {
			response, err := next.RoundTrip(request)
			if err == nil {
				if date, err := http.ParseTime(response.Header.Get("Date")); err == nil {
					i.skew.Store(int64(time.Until(date)))
				}
			}
			return response, err
		})
	})
	var err error
	if i.client, err = v1alpha3.NewRESTClient(config); err != nil {
		return nil, fmt.Errorf("create the client: %w", err)
	}
	return i, nil
}

// Start runs until the context is canceled and all calls of the function have returned. Failed calls of the API are
// logged and retried.
func (i *Interceptor) Start(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	// The informer calls its handlers one at a time.
	turns := map[types.UID]*Turn{}
	deleted := func(object any) {
		if missed, ok := object.(cache.DeletedFinalStateUnknown); ok {
			object = missed.Obj
		}
		if request, ok := object.(*v1alpha3.EvictionRequest); ok && turns[request.UID] != nil {
			turns[request.UID].end(cmp.Or(interruption(request), Canceled))
			delete(turns, request.UID)
		}
	}
	observe := func(object any) {
		request := object.(*v1alpha3.EvictionRequest)
		turn, active := turns[request.UID], activeEntry(request, i.name) >= 0
		if turn != nil {
			turn.observe(request)
		} else if active {
			turn = newTurn(ctx, i, request)
			turns[request.UID] = turn
			running.Go(turn.run)
		}
		if !active {
			delete(turns, request.UID)
		}
	}
	_, informer := cache.NewInformerWithOptions(cache.InformerOptions{
		ListerWatcher: cache.NewListWatchFromClient(i.client, resource, i.namespace, fields.Everything()),
		ObjectType:    &v1alpha3.EvictionRequest{},
		Handler: cache.ResourceEventHandlerFuncs{
			AddFunc:    observe,
			DeleteFunc: deleted,
			UpdateFunc: func(old, current any) {
				if old.(*v1alpha3.EvictionRequest).UID != current.(*v1alpha3.EvictionRequest).UID {
					deleted(old)
				}
				observe(current)
			},
		},
	})
	informer.RunWithContext(ctx)
	return nil
}
