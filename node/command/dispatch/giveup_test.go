package dispatch

import (
	"context"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/trust/ticket"
	"fleet/raftfsm/entry"
)

// mortalHosts simulates hosts that run a command for a minute. Host 1 is the one that has trouble.
type mortalHosts struct {
	w *world

	diesAt, returnsAt time.Duration // while it is off, its connection stays open and calls time out
	answersAt         time.Duration // before this, its machine acknowledges packets, but calls time out
}

const (
	never          = 1000 * time.Hour
	mortalRunTime  = time.Minute
	troubledTarget = 1
)

func (m *mortalHosts) isOff(node fleet.NodeID) bool {
	return m.w.hosts[node] == troubledTarget && m.diesAt <= m.w.now() && m.w.now() < m.returnsAt
}

// answer responds to an order like a host that is in the given state, unless it has trouble.
func (m *mortalHosts) answer(ctx context.Context, node fleet.NodeID, resp *rpc.DeliverResponse) (*rpc.DeliverResponse, error) {
	isBusy := m.w.hosts[node] == troubledTarget && m.w.now() < m.answersAt
	if m.isOff(node) || isBusy {
		sleep.For(ctx, never)
		return nil, ctx.Err()
	}
	return resp, nil
}

// status is a host's response to a query or a release.
func (m *mortalHosts) status(c *fleet.Command, node fleet.NodeID) *rpc.DeliverResponse {
	for _, row := range m.w.store().Invocations(c.ID) {
		switch {
		case c.Targets[row.Index] != node:
		case row.Released == 0:
			return &rpc.DeliverResponse{State: rpc.DeliverStaged}
		case time.Since(time.Unix(0, row.Released)) >= mortalRunTime:
			return &rpc.DeliverResponse{State: rpc.DeliverDone, Result: m.w.result(c, m.w.hosts[node])}
		}
	}
	return &rpc.DeliverResponse{State: rpc.DeliverAccepted}
}

func (m *mortalHosts) leader(c *fleet.Command) *Dispatcher {
	cfg := m.w.config()
	cfg.Connected = func(node fleet.NodeID) (time.Duration, bool) {
		if m.w.hosts[node] == troubledTarget && m.w.now() >= m.returnsAt {
			return m.w.now() - m.returnsAt, true
		}
		return never, true
	}
	cfg.Silence = func(node fleet.NodeID) (time.Duration, bool) {
		if m.isOff(node) {
			return m.w.now() - m.diesAt, true
		}
		return 0, true
	}
	cfg.Deliver = func(ctx context.Context, node fleet.NodeID, req *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
		if !ticket.IsStaged(req.Ticket) {
			return m.answer(ctx, node, &rpc.DeliverResponse{State: rpc.DeliverDone, Result: m.w.result(c, m.w.hosts[node])})
		}
		return m.answer(ctx, node, &rpc.DeliverResponse{State: rpc.DeliverStaged})
	}
	cfg.Release = func(ctx context.Context, node fleet.NodeID, _ *rpc.ReleaseRequest) (*rpc.DeliverResponse, error) {
		return m.answer(ctx, node, m.status(c, node))
	}
	cfg.Query = func(ctx context.Context, node fleet.NodeID, _ *rpc.QueryCommandRequest) (*rpc.DeliverResponse, error) {
		return m.answer(ctx, node, m.status(c, node))
	}
	return New(cfg)
}

func TestGivingUp(t *testing.T) {
	const s = time.Second
	for _, tc := range []struct {
		name      string
		onOffline fleet.OnOffline
		host      mortalHosts
		reason    string        // of the troubled host
		endsBy    time.Duration // its row
	}{
		{"off from the start", fleet.AbandonOffline, mortalHosts{returnsAt: never}, fleet.ReasonOffline, 16 * s},
		{"off while it runs", fleet.AbandonOffline, mortalHosts{diesAt: 20 * s, returnsAt: never}, fleet.ReasonAbandoned, 41 * s},
		{"off for a moment", fleet.AbandonOffline, mortalHosts{diesAt: 20 * s, returnsAt: 32 * s}, ranInTime, 70 * s},
		{"slow to answer", fleet.AbandonOffline, mortalHosts{diesAt: never, returnsAt: never, answersAt: 40 * s}, ranInTime, 2 * time.Minute},
		{"a command that waits", fleet.WaitForOffline, mortalHosts{returnsAt: 55 * s}, ranInTime, 57 * s},
	} {
		simulate(t, tc.name, 2, func(t *testing.T, w *world) {
			c := w.sendWith(1, func(r *entry.SendCommandV1) { r.OnOffline = tc.onOffline })
			hosts := tc.host
			hosts.w = w

			time.AfterFunc(tc.endsBy, func() {
				if state := w.state(c, troubledTarget); !state.Final() {
					t.Errorf("the host is %s after %s", state, tc.endsBy)
				}
			})
			want := endings{ranInTime: 1}
			want[tc.reason]++
			w.wantEndings(hosts.leader(c), c, want)
			time.Sleep(tc.endsBy)
		})
	}
}

// A host that dies while it waits for its turn is not released, so it holds up no other host.
func TestQueuedHostGoesOffline(t *testing.T) {
	simulate(t, "", 3, func(t *testing.T, w *world) {
		c := w.sendWith(1, func(r *entry.SendCommandV1) { r.OnOffline, r.MaxConcurrency = fleet.AbandonOffline, "1" })
		hosts := &mortalHosts{w: w, diesAt: 10 * time.Second, returnsAt: never}
		if c.Targets[0] == node(troubledTarget) {
			t.Fatal("the host would get the first turn")
		}

		w.wantEndings(hosts.leader(c), c, endings{ranInTime: 2, fleet.ReasonOffline: 1})
		if took := w.now(); took > 2*mortalRunTime+30*time.Second {
			t.Errorf("the command took %s", took)
		}
	})
}
