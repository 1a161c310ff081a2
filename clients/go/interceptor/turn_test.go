package interceptor

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	jsonpatch "gopkg.in/evanphx/json-patch.v4"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"drydock.example.com/clients/go/coordination/v1alpha3"
)

const skew = 3 * time.Hour

// server stores one request. Its clock is ahead by skew.
type server struct {
	sync.Mutex
	request  v1alpha3.EvictionRequest
	afterGet func(*v1alpha3.EvictionRequest)
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func (s *server) RoundTrip(call *http.Request) (*http.Response, error) {
	s.Lock()
	defer s.Unlock()
	response := httptest.NewRecorder()
	response.Header().Set("Content-Type", "application/json")
	response.Header().Set("Date", time.Now().Add(skew).UTC().Format(http.TimeFormat))
	body := must(json.Marshal(s.request))
	if call.Method == http.MethodPatch {
		var patched v1alpha3.EvictionRequest
		body = must(must(jsonpatch.DecodePatch(must(io.ReadAll(call.Body)))).Apply(body))
		must(0, json.Unmarshal(body, &patched))
		if patched.ResourceVersion == s.request.ResourceVersion {
			s.request = patched
			s.request.ResourceVersion += "1"
		} else {
			response.WriteHeader(http.StatusConflict)
		}
	} else if s.afterGet != nil {
		s.afterGet(&s.request)
		s.request.ResourceVersion += "1"
	}
	must(response.Write(body))
	return response.Result(), nil
}

// run runs one turn, for at most an hour of the fake clock.
func (s *server) run(intercept Func) End {
	must(0, json.Unmarshal([]byte(`{
		"apiVersion": "coordination.k8s.io/v1alpha3", "kind": "EvictionRequest",
		"metadata": {"namespace": "shop", "name": "a", "uid": "b", "resourceVersion": "1"},
		"spec": {"requesters": [{"name": "admin.example.com"}]},
		"status": {"activeInterceptors": ["b.example.com"], "interceptors": [{"name": "a.example.com"}, {"name": "b.example.com"}]}
	}`), &s.request))
	ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
	defer cancel()
	i := must(New(&rest.Config{Host: "http://127.0.0.1", Transport: s}, "", "b.example.com", intercept))
	turn := newTurn(ctx, i, s.request.DeepCopy())
	turn.run()
	return turn.Ended()
}

func TestLongWorkSendsHeartbeatsInTheServersTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, start := &server{}, time.Now().Add(skew)
		s.run(func(ctx context.Context, turn *Turn) (string, error) {
			time.Sleep(140 * time.Second)
			return "done", turn.ForbidCancellation(ctx)
		})
		entry := s.request.Status.Interceptors[1]
		if entry.StartTime.Sub(start) != 0 || entry.HeartbeatTime.Sub(start) != 130*time.Second ||
			entry.CompletionTime.Sub(start) != 140*time.Second || entry.Message != "done" ||
			s.request.Status.EvictionRequestCancellationPolicy != "Forbid" {
			t.Fatalf("%+v", s.request.Status)
		}
	})
}

func TestAnErrorIsReportedAndRetriedWithoutCompleting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, calls := &server{}, 0
		s.run(func(context.Context, *Turn) (string, error) {
			calls++
			return "", errors.New("disk full")
		})
		entry := s.request.Status.Interceptors[1]
		if calls != 65 || entry.CompletionTime != nil || !strings.Contains(entry.Message, "disk full") {
			t.Fatalf("%d calls: %+v", calls, entry)
		}
	})
}

func TestNothingRunsIfTheTurnEndsBeforeTheFence(t *testing.T) {
	for name, end := range map[string]func(*v1alpha3.EvictionRequest){
		"canceled": func(r *v1alpha3.EvictionRequest) { r.Spec.Requesters = nil },
		"skipped":  func(r *v1alpha3.EvictionRequest) { r.Status.ActiveInterceptors = nil },
		"replaced": func(r *v1alpha3.EvictionRequest) { r.UID = "other" },
		"restored": func(r *v1alpha3.EvictionRequest) { r.Annotations = map[string]string{restoredAnnotation: "now"} },
	} {
		synctest.Test(t, func(t *testing.T) {
			(&server{afterGet: end}).run(func(context.Context, *Turn) (string, error) {
				t.Errorf("called for a request that was %s", name)
				return "", nil
			})
		})
	}
}

func TestABlockerLastsThroughHeartbeatsUntilTheNextMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &server{}
		expect := func(reason string) {
			t.Helper()
			s.Lock()
			defer s.Unlock()
			var reasons []string
			for _, condition := range s.request.Status.Conditions {
				reasons = append(reasons, condition.Reason)
			}
			if strings.Join(reasons, " ") != reason {
				t.Errorf("want %q: %+v", reason, s.request.Status.Conditions)
			}
		}
		end := s.run(func(ctx context.Context, turn *Turn) (string, error) {
			must(0, turn.Blocked(ctx, "NoShardTarget", "No node has room."))
			time.Sleep(140 * time.Second)
			expect("NoShardTarget")
			must(0, turn.Progress(ctx, "Moving shards."))
			expect("")
			must(0, turn.Blocked(ctx, "not a word", "No node has room."))
			expect("InterceptorBlocked")
			return "", nil
		})
		expect("")
		if end != Completed {
			t.Fatal(end)
		}
	})
}

func TestAnExpectedFinishThatHasPassedIsWithdrawn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &server{}
		s.run(func(ctx context.Context, turn *Turn) (string, error) {
			must(0, turn.ExpectFinish(ctx, turn.Now().Add(time.Minute)))
			if at := s.request.Status.Interceptors[1].ExpectedFinishTime; time.Until(at.Time) != skew+time.Minute {
				t.Error(at)
			}
			return "", errors.Join(turn.ExpectFinish(ctx, turn.Now()), turn.ExpectFinish(ctx, time.Time{}))
		})
		if entry := s.request.Status.Interceptors[1]; entry.ExpectedFinishTime != nil || entry.CompletionTime == nil {
			t.Fatalf("%+v", entry)
		}
	})
}

func TestTheDeadlineIsTheEarliestThatTheWatchHasShown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		(&server{}).run(func(_ context.Context, turn *Turn) (string, error) {
			if deadline, ok := turn.Deadline(); ok {
				t.Error(deadline)
			}
			request := turn.Request.DeepCopy()
			for _, minutes := range []time.Duration{9, 5, 7} {
				at := metav1.NewTime(turn.Now().Add(minutes * time.Minute))
				request.Spec.Requesters = append(request.Spec.Requesters, v1alpha3.Requester{Deadline: &at})
			}
			turn.observe(request)
			if deadline, ok := turn.Deadline(); !ok || deadline.Sub(turn.Now()) != 5*time.Minute {
				t.Error(deadline)
			}
			return "", nil
		})
	})
}

func TestABlockingInterceptorOutlastsTheDeadlineOfTheBridge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		(&server{}).run(func(_ context.Context, turn *Turn) (string, error) {
			soon, late := metav1.NewTime(turn.Now().Add(time.Minute)), metav1.NewTime(turn.Now().Add(time.Hour))
			for blocking, want := range map[string]metav1.Time{"other": soon, "other," + turn.interceptor.name: late} {
				request := turn.Request.DeepCopy()
				request.Annotations = map[string]string{blockingAnnotation: blocking}
				request.Spec.Requesters = []v1alpha3.Requester{{Name: bridgeRequester, Deadline: &soon}, {Name: "a.example.com", Deadline: &late}}
				turn.observe(request)
				if deadline, ok := turn.Deadline(); !ok || !deadline.Equal(want.Time) {
					t.Error(blocking, deadline)
				}
			}
			return "", nil
		})
	})
}

func TestEndedSaysWhyTheTurnIsOver(t *testing.T) {
	now := metav1.Now()
	for _, test := range []struct {
		want   End
		change func(*v1alpha3.EvictionRequest)
	}{
		{Canceled, func(r *v1alpha3.EvictionRequest) { r.Spec.Requesters = nil }},
		{Canceled, func(r *v1alpha3.EvictionRequest) { r.DeletionTimestamp = &now }},
		{PodGone, func(r *v1alpha3.EvictionRequest) {
			r.Status.Conditions = []metav1.Condition{{Type: "Evicted", Status: metav1.ConditionTrue}}
		}},
		{Skipped, func(r *v1alpha3.EvictionRequest) { r.Status.ActiveInterceptors = nil }},
		{Skipped, func(r *v1alpha3.EvictionRequest) { r.Status.Interceptors[1].CompletionTime = &now }},
		{Stopped, func(r *v1alpha3.EvictionRequest) { r.Annotations = map[string]string{restoredAnnotation: "now"} }},
		// The program stops after an hour.
		{Stopped, func(*v1alpha3.EvictionRequest) {}},
	} {
		synctest.Test(t, func(t *testing.T) {
			end := (&server{}).run(func(ctx context.Context, turn *Turn) (string, error) {
				request := turn.Request.DeepCopy()
				test.change(request)
				turn.observe(request)
				<-ctx.Done()
				return "", ctx.Err()
			})
			if end != test.want {
				t.Errorf("got %q, want %q", end, test.want)
			}
		})
	}
}
