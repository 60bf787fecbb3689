package rpc

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// An agent's rate limit covers all its connections, does not affect other agents, and reports
// a retry delay.
func TestAgentsAreLimited(t *testing.T) {
	n := &lan{}
	s := NewServer(quiet(), Methods, peerOf)
	MethodListed.Handle(s, func(context.Context, identity.Peer, *ListedRequest) (*ListedResponse, error) {
		return &ListedResponse{}, nil
	})
	MethodApplied.Handle(s, func(context.Context, identity.Peer, *Empty) (*AppliedResponse, error) { return &AppliedResponse{}, nil })
	serve(t, s, n.listen(atB))
	ask := func(c *Client) error {
		_, err := MethodListed.Call(t.Context(), c, atB, &ListedRequest{})
		return err
	}
	one, again := closing(t, NewClient(n.dialAs(agent))), closing(t, NewClient(n.dialAs(agent)))
	other := closing(t, NewClient(n.dialAs(identity.Peer{Role: fleet.RoleAgent, Node: nodeB})))
	began, good := time.Now(), 0
	var refused error
	for i := range 10 * generalQuota.Rate.Burst {
		err := ask([]*Client{one, again}[i%2])
		if err == nil {
			good++
		} else if refused == nil {
			refused = err
		}
	}
	most := generalQuota.Rate.Burst + int(time.Since(began).Seconds()*generalQuota.Rate.PerSecond) + 1
	if good < generalQuota.Rate.Burst || good > most {
		t.Errorf("%d calls were answered in %s, want %d to %d", good, time.Since(began), generalQuota.Rate.Burst, most)
	}
	if fleet.KindOf(refused) != fleet.Throttled || fleet.RetryAfterOf(refused) <= 0 || fleet.HintOf(refused) == "" {
		t.Errorf("refused with %v, again after %s", refused, fleet.RetryAfterOf(refused))
	}
	if err := ask(other); err != nil {
		t.Errorf("another agent: %v", err)
	}
	quorum := closing(t, NewClient(n.dialAs(voter)))
	for range 5 * generalQuota.Rate.Burst {
		if _, err := MethodApplied.Call(t.Context(), quorum, atB, &Empty{}); err != nil {
			t.Fatalf("a quorum host is limited: %v", err)
		}
	}
	if n := s.quotas[generalQuota].Known(); n != 2 {
		t.Errorf("the limiter tracks %d agents, want 2", n)
	}
}

// A flood of rejected calls logs only one or two warnings.
func TestFloodOfRefusalsIsNotLogged(t *testing.T) {
	var out bytes.Buffer
	s := NewServer(slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelWarn})), Methods, peerOf)
	for range 1000 {
		s.logError(MethodRenew.Name, agent, fleet.Errorf(fleet.Throttled, "too often"))
		s.logError(MethodForward.Name, agent, fleet.Errorf(fleet.Denied, "not for you"))
	}
	if n := strings.Count(out.String(), "\n"); n < 1 || n > 3 {
		t.Errorf("%d lines of 2000 refusals:\n%s", n, out.String()[:min(2000, out.Len())])
	}
}

// Calls that write a log entry or are expensive have low rate limits of their own.
func TestQuotasOfMethods(t *testing.T) {
	table := byName(Methods)
	for _, c := range []struct {
		method string
		burst  int
		pause  time.Duration // a host that calls at this interval is never throttled
	}{
		{MethodRenew.Name, 10, 11 * time.Second},
		{MethodChangeAddress.Name, 10, 11 * time.Second},
		{MethodLeave.Name, 10, 11 * time.Second},
		{MethodAppoint.Name, 10, 11 * time.Second},
		{MethodPatchBegin.Name, 20, 2 * time.Second},
		{MethodFixes.Name, 20, 6 * time.Second},
	} {
		q := newQuotas(Methods)
		now := time.Unix(1000, 0)
		accepted := 0
		for range 1000 {
			if q.take(table[c.method], agent, now) == nil {
				accepted++
			}
		}
		if accepted != c.burst {
			t.Errorf("%s: %d calls were accepted at once, want %d", c.method, accepted, c.burst)
		}

		for _, other := range []string{MethodHeartbeat.Name, MethodReport.Name, MethodFetchStored.Name} {
			if err := q.take(table[other], agent, now); err != nil {
				t.Errorf("%s used up another quota: %v", c.method, err)
			}
		}

		for range 100 {
			now = now.Add(c.pause)
			if err := q.take(table[c.method], agent, now); err != nil {
				t.Fatalf("one call every %s: %v", c.pause, err)
			}
		}
	}
}

func TestRetryAfterCrosses(t *testing.T) {
	for _, c := range []struct{ in, out time.Duration }{
		{0, 0}, {1, time.Millisecond}, {1500 * time.Millisecond, 1500 * time.Millisecond}, {time.Hour, time.Minute},
	} {
		body := toBody(fleet.Errorf(fleet.Throttled, "too much").RetryIn(c.in))
		if got := body.toError().RetryAfter; got != c.out {
			t.Errorf("%s came over as %s, want %s", c.in, got, c.out)
		}
	}
	if got := (errorBody{After: 1 << 31}).toError().RetryAfter; got != time.Minute {
		t.Errorf("a peer's retry delay was not capped: %s", got)
	}
}
