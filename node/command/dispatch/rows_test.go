package dispatch

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/entry"
)

// A step never sees a row that the index leaves out.
func TestIndexHasEveryRowWithAnOrder(t *testing.T) {
	c := &fleet.Command{Turns: true}
	var f deliveryLoop
	for s := fleet.Pending; s.Valid(); s++ {
		for _, released := range []int64{0, 1} {
			rows := []fleet.Invocation{{State: s, Released: released}}
			_, wanted := f.order(c, &rows[0])
			if isActive := indexOf(c, rows).countActive() > 0; isActive != wanted {
				t.Errorf("%s, released at %d: active %v, has an order %v", s, released, isActive, wanted)
			}
		}
	}
}

// Hosts that never answer could occupy all delivery slots with their retries. The last target still gets a
// try.
func TestHostsThatTimeOutDoNotStarveOthers(t *testing.T) {
	const hosts = 2*maxPerCommand + 1
	simulate(t, "", hosts, func(t *testing.T, w *world) {
		c := w.send(1)
		w.host = func(int, *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
			time.Sleep(deliverTimeout)
			return nil, errors.New("silent")
		}
		_, stop := w.lead()
		defer stop()

		time.Sleep(5 * deliverTimeout)
		if last := w.hosts[c.Targets[hosts-1]]; len(w.delivered(last)) == 0 {
			t.Error("the last target was never tried")
		}
	})
}

// The leader's work for each host of a rate-controlled command is the same with 10,000 hosts as with
// 1,000.
func TestRolloutCostPerHostDoesNotGrow(t *testing.T) {
	testcheck.Long(t)
	var small, large rolloutCost
	simulate(t, "small", 1000, func(_ *testing.T, w *world) { small = measureRollout(w) })
	simulate(t, "large", 10000, func(_ *testing.T, w *world) { large = measureRollout(w) })

	t.Logf("for each host of 1,000: %+v; of 10,000: %+v", small, large)
	if large.visits > 1.2*small.visits || large.releases > small.releases {
		t.Errorf("each of 10,000 hosts costs %+v, want about as much as each of 1,000: %+v", large, small)
	}
}

// rolloutCost is the leader's work for each host.
type rolloutCost struct {
	visits   float64 // how often a step considered sending it an order
	releases float64 // log entries
}

// measureRollout runs a command on a tenth of the hosts at a time. They finish one by one, 200 a second.
func measureRollout(w *world) rolloutCost {
	c := w.paced(1, "10%", "100%")
	w.turn = func(int, *rpc.ReleaseRequest) (*rpc.DeliverResponse, error) {
		return &rpc.DeliverResponse{State: rpc.DeliverAccepted}, nil
	}

	// The hosts have the command already, because this measures the releases and not the delivery.
	for n := uint32(0); int(n)*fleet.ShardSize < len(c.Targets); n++ {
		rows := w.store().Shard(c.ID, n)
		for i := range rows {
			rows[i].State = fleet.Staged
		}
		w.must(&entry.Results{Stamp: time.Now().UnixNano(), Command: c.ID, Attempt: c.Attempt, Rows: rows})
	}

	var visits atomic.Int64
	cfg := w.config()
	cfg.SignRelease = func(*fleet.Command, int64, []uint32) ([]byte, error) { return []byte("release"), nil }
	cfg.Hold = func(fleet.NodeID) bool {
		visits.Add(1)
		return false
	}

	ctx, cancel := context.WithCancel(w.t.Context())
	var leader sync.WaitGroup
	leader.Go(func() { testcheck.NoError(w.t, New(cfg).Lead(ctx)) })
	defer leader.Wait()
	defer cancel()

	for index := range uint32(len(c.Targets)) {
		time.Sleep(5 * time.Millisecond)
		w.until("the next host is released", func() bool { return w.store().Invocation(c.ID, index).State.Holds() })
		result := []fleet.Invocation{{Index: index, State: fleet.Success}}
		w.must(&entry.Results{Stamp: time.Now().UnixNano(), Command: c.ID, Attempt: c.Attempt, Rows: result})
	}

	hosts := float64(len(c.Targets))
	releases := len(w.proposals(entry.KindRelease))
	return rolloutCost{visits: float64(visits.Load()) / hosts, releases: float64(releases) / hosts}
}
