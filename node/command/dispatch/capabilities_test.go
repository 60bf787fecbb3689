package dispatch

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/entry"
)

func TestOutdatedHostIsNotSentTheCommand(t *testing.T) {
	const outdatedHost = 1
	const beforeQuoting fleet.CapabilitySet = 0b111111
	needsQuoting := func(r *entry.SendCommandV1) { fleet.RequireCapability(r.Parameters, fleet.CanQuote) }
	plain := func(*entry.SendCommandV1) {}

	for _, tc := range []struct {
		name       string
		agent      Agent
		request    func(*entry.SendCommandV1)
		want       endings
		deliveries int32
	}{
		{
			"lacks a capability", Agent{Capabilities: beforeQuoting, Current: true}, needsQuoting,
			endings{ranInTime: 1, fleet.CanQuote.UpgradeReason(): 1}, 1,
		},
		{"restarted since its heartbeat", Agent{Capabilities: beforeQuoting}, needsQuoting, endings{ranInTime: 2}, 2},
		{"before the previous release", Agent{}, plain, endings{ranInTime: 1, fleet.ReasonHostTooOld: 1}, 1},
		{"last heard long before the election", Agent{Age: time.Hour}, plain, endings{ranInTime: 2}, 2},
	} {
		simulate(t, tc.name, 2, func(t *testing.T, w *world) {
			c := w.sendWith(1, tc.request)

			var deliveries atomic.Int32
			cfg := w.config()
			cfg.Agent = func(id fleet.NodeID) (Agent, bool) {
				if id == node(outdatedHost) {
					return tc.agent, true
				}
				return Agent{Capabilities: fleet.OwnCapabilities(), Current: true}, true
			}
			cfg.Deliver = func(_ context.Context, id fleet.NodeID, _ *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
				deliveries.Add(1)
				return &rpc.DeliverResponse{State: rpc.DeliverDone, Result: w.result(c, w.hosts[id])}, nil
			}

			w.wantEndings(New(cfg), c, tc.want)

			if got := deliveries.Load(); got != tc.deliveries {
				t.Errorf("the command was sent to %d hosts, want %d", got, tc.deliveries)
			}
		})
	}
}

// The earlier leader may have delivered the command, and failed before it recorded that.
func TestOldHostMayHaveAnInheritedCommand(t *testing.T) {
	simulate(t, "", 1, func(_ *testing.T, w *world) {
		c := w.sendWith(1, func(*entry.SendCommandV1) {})
		time.Sleep(time.Second)

		cfg := w.config()
		cfg.Agent = func(fleet.NodeID) (Agent, bool) { return Agent{}, true }

		w.wantEndings(New(cfg), c, endings{fleet.ReasonHostTooOld + reasonMayHaveArrived: 1})
	})
}
