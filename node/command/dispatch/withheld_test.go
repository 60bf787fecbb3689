package dispatch

import (
	"context"
	"errors"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/entry"
)

// runFollowers runs the non-leader voters until the test ends.
func (w *world) runFollowers(voters int, leads func() bool) {
	ctx, cancel := context.WithCancel(w.t.Context())
	done := make(chan error)
	for range voters {
		d := New(w.config())
		go func() { done <- d.DeliverCancels(ctx, leads) }()
	}
	w.t.Cleanup(func() {
		cancel()
		for range voters {
			if err := <-done; err != nil {
				w.t.Errorf("DeliverCancels: %v", err)
			}
		}
	})
}

func follows() bool { return false }

func (w *world) cancelsSent() (n int) {
	w.set(func() { n = len(w.cancels) })
	return n
}

// A canceled command stops on every host even if the leader commits the cancel but never sends it.
func TestWithheldCancel(t *testing.T) {
	testcheck.Long(t)
	const hosts = 300
	simulate(t, "", hosts, func(t *testing.T, w *world) {
		c := w.send(1)
		w.runs(c)

		// Every tenth host misses its first cancel.
		ended := map[int]time.Duration{}
		start := w.now()
		w.set(func() {
			w.stop = func(n int, req *rpc.CancelRequest) (*rpc.DeliverResponse, error) {
				checkCancel(t, w, c, n, req)
				if n%10 == 0 && len(w.cancelledAt(n)) == 1 {
					return nil, errors.New("lost on the way")
				}
				w.set(func() { ended[n] = w.now() - start })
				return &rpc.DeliverResponse{State: rpc.DeliverAccepted}, nil
			}
		})

		w.runFollowers(2, follows)
		w.cancel(c)
		time.Sleep(withheldAfter - time.Second)
		if n := w.cancelsSent(); n != 0 {
			t.Errorf("%d cancels were sent before withheldAfter, want 0", n)
		}

		time.Sleep(withheldAfter + 6*time.Second)
		w.set(func() {
			if len(ended) < hosts*9/10 {
				t.Errorf("%d hosts of %d ended it in time, want all that got the first cancel", len(ended), hosts)
			}
		})

		time.Sleep(time.Hour)
		w.set(func() {
			if len(ended) != hosts {
				t.Errorf("%d hosts of %d ended it, want all", len(ended), hosts)
			}
			if most := 2*hosts + 2*hosts/10; len(w.cancels) > most {
				t.Errorf("two voters sent %d cancels, want at most %d", len(w.cancels), most)
			}
		})
	})
}

// With a healthy leader, other voters send cancels only to unresponsive hosts, with backoff.
func TestNoWithheldCancel(t *testing.T) {
	simulate(t, "hosts end in time", 20, func(t *testing.T, w *world) {
		c := w.send(1)
		w.runs(c)
		w.runFollowers(2, follows)

		w.cancel(c)
		time.Sleep(5 * time.Second)
		w.rows(c, fleet.Cancelled)
		time.Sleep(time.Hour)

		if n := w.cancelsSent(); n != 0 {
			t.Errorf("the followers sent %d cancels, want 0", n)
		}
	})

	simulate(t, "it leads", 20, func(t *testing.T, w *world) {
		c := w.send(1)
		w.runs(c)
		w.runFollowers(1, func() bool { return true })

		w.cancel(c)
		time.Sleep(time.Hour)
		if n := w.cancelsSent(); n != 0 {
			t.Errorf("the leader sent %d fallback cancels, want 0", n)
		}
	})

	simulate(t, "a host is off", 2, func(t *testing.T, w *world) {
		c := w.send(1)
		w.runs(c)
		w.runFollowers(1, follows)

		w.cancel(c, 1)
		time.Sleep(time.Hour)

		if n := len(w.cancelledAt(1)); n < 5 || n > 12 {
			t.Errorf("the host got %d cancels in an hour, want 5 to 12", n)
		}
		if n := len(w.cancelledAt(0)); n != 0 {
			t.Errorf("a host on which it was not cancelled got %d cancels, want 0", n)
		}
	})
}

// runs commits InProgress for all targets of a command.
func (w *world) runs(c *fleet.Command) {
	w.t.Helper()
	w.rows(c, fleet.InProgress)
}

// rows commits state s for all targets.
func (w *world) rows(c *fleet.Command, s fleet.InvocationState) {
	w.t.Helper()
	for first := 0; first < len(c.Targets); first += fleet.ShardSize {
		e := &entry.Results{Stamp: time.Now().UnixNano(), Command: c.ID, Attempt: c.Attempt}
		for i := first; i < min(first+fleet.ShardSize, len(c.Targets)); i++ {
			e.Rows = append(e.Rows, fleet.Invocation{Index: uint32(i), State: s, Code: -1})
		}
		w.must(e)
	}
}
