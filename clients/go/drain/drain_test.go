package drain

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/rest"
)

// A response with the code 0 is a broken connection.
type response struct {
	code int
	body string
}

// script answers with its responses in turn, and then repeats the last one.
type script []response

func (s *script) RoundTrip(*http.Request) (*http.Response, error) {
	next := (*s)[0]
	if len(*s) > 1 {
		*s = (*s)[1:]
	}
	if next.code == 0 {
		return nil, errors.New("connection refused")
	}
	recorder := httptest.NewRecorder()
	if next.body[0] == '{' {
		recorder.Header().Set("Content-Type", "application/json")
	} else {
		recorder.Header().Set("Content-Type", "text/plain")
	}
	recorder.WriteHeader(next.code)
	_, err := recorder.WriteString(next.body)
	return recorder.Result(), err
}

func maintenance(uid, node, stage, status string) response {
	return response{200, fmt.Sprintf(`{
		"apiVersion": "coordination.k8s.io/v1alpha3", "kind": "NodeMaintenance",
		"metadata": {"name": "disk", "uid": %q, "generation": 2},
		"spec": {"stage": %q, "nodeSelector": {"nodeSelectorTerms": [
			{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [%q]}]}]}},
		"status": {%s}
	}`, uid, stage, node, status)}
}

func failure(code int, reason, name string) response {
	return response{code, fmt.Sprintf(
		`{"apiVersion": "v1", "kind": "Status", "status": "Failure", "code": %d, "reason": %q, "details": {"name": %q}}`, code, reason, name)}
}

func drained(generation, nodes int) response {
	return maintenance("a", "node-b", "Drain", fmt.Sprintf(
		`"selectedNodes": %d, "conditions": [{"type": "Drained", "status": "True", "observedGeneration": %d}]`, nodes, generation))
}

var (
	blocked     = maintenance("a", "node-b", "Drain", `"blockers": [{"reason": "DisruptionBudget", "pod": "db-0"}]`)
	exists      = failure(409, "AlreadyExists", "disk")
	unavailable = failure(503, "ServiceUnavailable", "")
)

func run(t *testing.T, responses ...response) (err error) {
	synctest.Test(t, func(*testing.T) {
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		server := script(responses)
		err = Drain{Name: "disk", Nodes: []string{"node-b", "node-b"}}.Run(ctx, &rest.Config{Host: "http://127.0.0.1", Transport: &server})
	})
	return err
}

func TestOutcomes(t *testing.T) {
	for name, test := range map[string]struct {
		responses script
		want      error
	}{
		"restart":        {script{{}, blocked, {}, unavailable, {404, "page not found"}, failure(404, "NotFound", ""), drained(2, 1)}, nil},
		"repeated call":  {script{exists, blocked, drained(2, 1)}, nil},
		"old generation": {script{drained(1, 1)}, context.DeadlineExceeded},
		"unknown node":   {script{blocked, drained(2, 0)}, ErrUnknownNodes},
		"other nodes":    {script{exists, maintenance("a", "node-c", "Drain", "")}, ErrNameInUse},
		"earlier drain":  {script{exists, maintenance("a", "node-b", "Complete", "")}, ErrNameInUse},
		"completed":      {script{blocked, maintenance("a", "node-b", "Complete", "")}, ErrEnded},
		"deleted":        {script{blocked, failure(404, "NotFound", "disk")}, ErrEnded},
		"replaced":       {script{blocked, maintenance("b", "node-b", "Drain", "")}, ErrEnded},
	} {
		if err := run(t, test.responses...); !errors.Is(err, test.want) {
			t.Errorf("%s: got %v, want %v", name, err, test.want)
		}
	}
}

func TestATimeoutHasTheLastBlockersEvenDuringAnOutage(t *testing.T) {
	var timeout *TimeoutError
	if err := run(t, blocked, unavailable); !errors.As(err, &timeout) || len(timeout.Blockers) != 1 || timeout.Blockers[0].Pod != "db-0" {
		t.Fatal(err)
	}
}

func TestErrors(t *testing.T) {
	if err := run(t, unavailable); !apierrors.IsServiceUnavailable(err) {
		t.Error(err)
	}
	if err := run(t, failure(403, "Forbidden", ""), drained(2, 1)); !apierrors.IsForbidden(err) {
		t.Error(err)
	}
	if err := (Drain{Name: "disk"}).Run(context.Background(), &rest.Config{}); !errors.Is(err, ErrNoNodes) {
		t.Error(err)
	}
}
