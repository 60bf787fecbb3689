package dispatch

import (
	"context"
	"errors"
	"maps"
	"sync"
	"testing"
	"time"

	"fleet/node/command/relay"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/trust/ticket"
	"fleet/raftfsm/entry"
)

// punctualHosts simulates hosts that finish a command at once, but refuse it after its start deadline.
type punctualHosts struct {
	w        *world
	connects map[int]time.Duration // when each host comes online; by default, at the beginning
	latency  time.Duration         // how long a delivery takes
	stalls   map[int]time.Duration // until when each host is connected, but does not answer
}

// reasonLateOrder is the reason of a punctual host's refusal.
const reasonLateOrder = "late order"

func newPunctualHosts(w *world) *punctualHosts {
	return &punctualHosts{w: w, connects: map[int]time.Duration{}, stalls: map[int]time.Duration{}}
}

func (p *punctualHosts) connected(node fleet.NodeID) (time.Duration, bool) {
	age := p.w.now() - p.connects[p.w.hosts[node]]
	return age, age >= 0
}

func (p *punctualHosts) deliver(ctx context.Context, node fleet.NodeID, req *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
	stall := max(0, p.stalls[p.w.hosts[node]]-p.w.now())
	if !sleep.For(ctx, stall+p.latency) {
		return nil, ctx.Err()
	}
	if _, online := p.connected(node); !online {
		return nil, errors.New("offline")
	}

	t, err := ticket.ParseUnverified(req.Ticket)
	if err != nil {
		return nil, err
	}
	if t.Staged() {
		return &rpc.DeliverResponse{State: rpc.DeliverStaged}, nil
	}
	return p.start(node, t.Command, t.NotAfter), nil
}

func (p *punctualHosts) release(_ context.Context, node fleet.NodeID, req *rpc.ReleaseRequest) (*rpc.DeliverResponse, error) {
	order, err := ticket.ParseSignedRelease(req.Release)
	if err != nil {
		return nil, err
	}
	return p.start(node, order.Command, order.StartBy), nil
}

func (p *punctualHosts) start(node fleet.NodeID, id fleet.CommandID, deadline int64) *rpc.DeliverResponse {
	result := p.w.result(p.w.store().Command(id), p.w.hosts[node], func(r *ticket.Result) {
		if time.Now().UnixNano() > deadline {
			r.State = fleet.DeliveryTimedOut
			r.Reason = reasonLateOrder
		}
	})
	return &rpc.DeliverResponse{State: rpc.DeliverDone, Result: result}
}

// leader returns a dispatcher for the hosts, which does not lead yet.
func (p *punctualHosts) leader() *Dispatcher {
	cfg := p.w.config()
	cfg.Connected = p.connected
	cfg.Deliver = p.deliver
	cfg.Release = p.release
	return New(cfg)
}

// endings counts a command's targets by their reason. A success has none.
type endings map[string]int

const ranInTime = ""

// wantEndings lets d lead until c has ended, and checks how its targets ended.
func (w *world) wantEndings(d *Dispatcher, c *fleet.Command, want endings) {
	w.t.Helper()
	ctx, cancel := context.WithCancel(w.t.Context())
	var leading sync.WaitGroup
	defer leading.Wait()
	defer cancel()
	leading.Go(func() {
		if err := d.Lead(ctx); err != nil {
			w.t.Errorf("Lead: %v", err)
		}
	})
	w.until("the command ends", w.ended(c))

	got := endings{}
	for _, row := range w.store().Invocations(c.ID) {
		got[row.Reason]++
	}
	if !maps.Equal(got, want) {
		w.t.Errorf("the targets ended with %#v, want %#v", got, want)
	}
}

// The first leader is elected near or after a command's deadline. Within a limit, it extends the deadline
// for the hosts that were online in time, and for no others.
func TestLateLeader(t *testing.T) {
	for _, tc := range []struct {
		name        string
		concurrency string
		elected     time.Duration
		want        endings
	}{
		{"just before the deadline", "100%", 59 * time.Second, endings{ranInTime: 2, fleet.ReasonNotDelivered: 2}},
		{"after the deadline", "100%", 3 * time.Minute, endings{ranInTime: 2, fleet.ReasonNotDelivered: 2}},
		{"with rate control", "1", 3 * time.Minute, endings{ranInTime: 2, fleet.ReasonNotDelivered: 2}},
		{"after the limit", "100%", 5 * time.Minute, endings{fleet.ReasonNotAttempted: 2, fleet.ReasonNotDelivered: 2}},
		{"after the limit, with rate control", "1", 6 * time.Minute, endings{ranInTime: 2, fleet.ReasonNotDelivered: 2}},
	} {
		simulate(t, tc.name, 4, func(_ *testing.T, w *world) {
			hosts := newPunctualHosts(w)
			hosts.latency = 5 * time.Second
			hosts.connects[1] = 58 * time.Second // just in time
			hosts.connects[2] = 61 * time.Second // just too late
			hosts.connects[3] = time.Hour

			c := w.sendWith(1, func(r *entry.SendCommandV1) { r.MaxConcurrency = tc.concurrency })
			time.Sleep(tc.elected)
			w.wantEndings(hosts.leader(), c, tc.want)
		})
	}
}

// A voter that was cut off at the deadline cannot tell which hosts were online, so it blames none.
func TestLeaderThatWasCutOffAtTheDeadline(t *testing.T) {
	simulate(t, "only its own host was connected", 3, func(_ *testing.T, w *world) {
		hosts := newPunctualHosts(w)
		hosts.connects[1] = 2 * time.Minute
		hosts.connects[2] = 2 * time.Minute

		c := w.sendWith(1, func(r *entry.SendCommandV1) { r.MaxConcurrency = "100%" })
		time.Sleep(3 * time.Minute)
		w.wantEndings(hosts.leader(), c, endings{ranInTime: 1, fleet.ReasonNotAttempted: 2})
	})
}

// The leader delivers to one host at a time, and needs seven seconds for each.
func TestBusyLeader(t *testing.T) {
	for _, tc := range []struct {
		name    string
		timeout int64
		want    endings
	}{
		{"the default timeout", 60, endings{ranInTime: 20}},
		{"a short timeout", 30, endings{ranInTime: 4, reasonLateOrder: 1, fleet.ReasonNotAttempted: 15}},
	} {
		simulate(t, tc.name, 20, func(_ *testing.T, w *world) {
			hosts := newPunctualHosts(w)
			hosts.latency = 7 * time.Second
			d := hosts.leader()
			d.slots = make(chan struct{}, 1)

			c := w.sendWith(1, func(r *entry.SendCommandV1) { r.TimeoutSeconds = tc.timeout })
			w.wantEndings(d, c, tc.want)
		})
	}
}

// Under rate control, deliveries continue for as long as they make progress.
func TestSlowDeliveryUnderRateControl(t *testing.T) {
	simulate(t, "overloaded hosts answer over nine minutes", 10, func(_ *testing.T, w *world) {
		hosts := newPunctualHosts(w)
		for i := range 10 {
			hosts.stalls[i] = time.Duration(i) * time.Minute
		}
		c := w.sendWith(1, func(r *entry.SendCommandV1) { r.MaxConcurrency = "1" })
		w.wantEndings(hosts.leader(), c, endings{ranInTime: 10})
	})

	simulate(t, "a host that is connected but never answers", 10, func(t *testing.T, w *world) {
		hosts := newPunctualHosts(w)
		hosts.stalls[3] = 24 * time.Hour
		c := w.sendWith(1, func(r *entry.SendCommandV1) { r.MaxConcurrency = "1" })
		w.wantEndings(hosts.leader(), c, endings{ranInTime: 9, fleet.ReasonNotDelivered: 1})

		if waited := time.Duration(w.store().Command(c.ID).ReachBy() - c.Created); waited > 5*time.Minute {
			t.Errorf("the leader tried for %s, want at most 5m", waited)
		}
	})
}

// A relay's failure says nothing about the host, so it does not count as an attempt.
func TestFailedRelayIsNoAttempt(t *testing.T) {
	simulate(t, "", 4, func(_ *testing.T, w *world) {
		hosts := newPunctualHosts(w)
		d := hosts.leader()
		d.slots = make(chan struct{}) // the leader never has time for a direct delivery
		d.cfg.Tree = &TreeConfig{
			Direct: 1,
			Fit:    func() func(fleet.NodeID) bool { return func(fleet.NodeID) bool { return true } },
			Open: func(context.Context, fleet.NodeID, *rpc.CarryOrder) (relay.Stream, error) {
				return nil, errors.New("overloaded")
			},
		}
		w.wantEndings(d, w.send(1), endings{fleet.ReasonNotAttempted: 4})
	})
}

// The leader did not cause the delay of a host that is offline, held or not ready, so the deadline stays.
func TestOnlyTheLeadersDelayExtends(t *testing.T) {
	offline := func(fleet.NodeID) (time.Duration, bool) { return 0, false }
	held := func(fleet.NodeID) bool { return true }
	notReady := func(context.Context, fleet.NodeID, *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
		return &rpc.DeliverResponse{State: rpc.DeliverNotReady, Reason: "full"}, nil
	}

	for _, tc := range []struct {
		name   string
		change func(*Config)
		reason string
	}{
		{"offline", func(cfg *Config) { cfg.Connected = offline }, fleet.ReasonNotDelivered},
		{"held", func(cfg *Config) { cfg.Hold = held }, fleet.ReasonNotDelivered},
		{"not ready", func(cfg *Config) { cfg.Deliver = notReady }, fleet.ReasonNotTaken + "not ready: full"},
	} {
		simulate(t, tc.name, 1, func(t *testing.T, w *world) {
			cfg := w.config()
			cfg.Connected = newPunctualHosts(w).connected
			tc.change(&cfg)

			c := w.send(1)
			w.wantEndings(New(cfg), c, endings{tc.reason: 1})
			if got := w.store().Command(c.ID).ExtendedTo; got != 0 {
				t.Errorf("the deadline was extended to %d, want no extension", got)
			}
		})
	}
}

// releasedAndAbandoned returns a command for two hosts whose leader released the first, and then
// died. That was two minutes ago.
func (w *world) releasedAndAbandoned() *fleet.Command {
	c := w.sendWith(1, func(r *entry.SendCommandV1) { r.MaxConcurrency = "1" })
	staged := []fleet.Invocation{{Index: 0, State: fleet.Staged}, {Index: 1, State: fleet.Staged}}
	w.must(&entry.Results{Stamp: c.Created, Command: c.ID, Attempt: c.Attempt, Rows: staged})
	w.must(&entry.Release{Stamp: c.Created, Command: c.ID, Attempt: c.Attempt, Indexes: []uint32{0}})
	time.Sleep(2 * time.Minute)
	return c
}

// A new leader renews a release that its predecessor never sent, but only for a host that was online.
func TestReleaseRenewal(t *testing.T) {
	simulate(t, "an online host starts", 2, func(_ *testing.T, w *world) {
		hosts := newPunctualHosts(w)
		w.wantEndings(hosts.leader(), w.releasedAndAbandoned(), endings{ranInTime: 2})
	})

	simulate(t, "a host that was offline does not", 2, func(_ *testing.T, w *world) {
		hosts := newPunctualHosts(w)
		c := w.releasedAndAbandoned()
		hosts.connects[w.hosts[c.Targets[0]]] = 61 * time.Second
		w.wantEndings(hosts.leader(), c, endings{ranInTime: 1, reasonLateOrder: 1})
	})

	simulate(t, "a host that never answers loses its slot", 2, func(_ *testing.T, w *world) {
		cfg := w.config()
		cfg.Connected = newPunctualHosts(w).connected
		w.wantEndings(New(cfg), w.releasedAndAbandoned(), endings{fleet.ReasonSilentReleased: 2})
	})
}
