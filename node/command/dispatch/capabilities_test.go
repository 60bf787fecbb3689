package dispatch

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/trust/ticket"
	"fleet/raftfsm/entry"
)

func TestOutdatedHostIsNotSentTheCommand(t *testing.T) {
	const outdatedHost = 1
	for _, tc := range []struct {
		name       string
		agent      Agent
		want       endings
		deliveries int32
	}{
		{"too old", Agent{Version: "0.5.0", Current: true}, endings{ranInTime: 1, fleet.CanQuote.UpgradeReason(): 1}, 1},
		{"restarted since its heartbeat", Agent{Version: "0.5.0"}, endings{ranInTime: 2}, 2},
	} {
		simulate(t, tc.name, 2, func(t *testing.T, w *world) {
			w.must(&entry.Features{Stamp: time.Now().UnixNano(), Level: entry.Level8})
			c := w.sendWith(1, func(r *entry.SendCommandV1) { fleet.RequireCapability(r.Parameters, fleet.CanQuote) })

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

// A voter of release 0.5.0 stops at a log entry with an unknown field, so one host could stop the fleet.
func TestCodesWaitForTheFeatureLevel(t *testing.T) {
	simulate(t, "", 1, func(t *testing.T, w *world) {
		c := w.sendWith(1, func(*entry.SendCommandV1) {})
		result := w.result(c, 0, func(r *ticket.Result) { r.ReasonCodes = []fleet.ReasonCode{fleet.NoStepRan} })

		_, err := Accept(w.store(), c, node(0), result, nil)
		testcheck.Error(t, err, fleet.Conflict, "release 0.6.0")

		w.must(&entry.Features{Stamp: time.Now().UnixNano(), Level: entry.Level8})
		row, err := Accept(w.store(), c, node(0), result, nil)
		testcheck.NoError(t, err)
		if !row.Has(fleet.NoStepRan) {
			t.Errorf("got the row %+v, want the code %s", row, fleet.NoStepRan)
		}
	})
}
