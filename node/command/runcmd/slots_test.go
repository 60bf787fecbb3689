package runcmd

import (
	"context"
	"strings"
	"testing"
	"time"

	"fleet/node/command/journal"
	"fleet/node/fleet"
)

// TestLongCommandsOfOneOperator fills a host with one operator's commands. Another operator's
// command still starts immediately. Queued commands report who holds the slots, and time out.
func TestLongCommandsOfOneOperator(t *testing.T) {
	c := &children{do: sleeping(10 * time.Minute)}
	simulate(t, c, func(t *testing.T, w *world, h *host) {
		send := func(n int, who fleet.OperatorName) Answer {
			o := w.shell(n, "true")
			o.ticket.NotAfter = w.begin.Add(30 * time.Second).UnixNano()
			d := w.delivery(o)
			d.Operator = who
			defer time.Sleep(time.Second)
			return h.deliver(t, d)
		}
		for n := range DefaultMaxParallel {
			if a := send(n, "ann"); a.State != Accepted || a.Reason != "" {
				t.Errorf("command %d: %+v", n, a)
			}
		}
		const busy = "the host is busy with other commands: 5 from ann"
		if a := send(10, "ann"); a.State != Accepted || a.Reason != busy {
			t.Errorf("another command from the first operator: %+v", a)
		}
		if a := send(11, "bob"); a.Reason != "" || c.count() != DefaultMaxParallel+1 {
			t.Errorf("command from the second operator: %+v, %d started", a, c.count())
		}
		if a := send(12, "bob"); a.Reason != busy+", 1 from bob" {
			t.Errorf("second command from the second operator: %+v", a)
		}
		results, _ := h.reports(t, 2)
		for _, r := range results {
			if r.State != fleet.DeliveryTimedOut || !strings.Contains(r.Reason, "missed the start deadline") || !strings.Contains(r.Reason, busy) {
				t.Errorf("%s never got a slot and is %s: %s", r.Command, r.State, r.Reason)
			}
		}
	})
}

// TestOperatorsTakeTurns has two operators compete for one concurrency slot.
func TestOperatorsTakeTurns(t *testing.T) {
	r := &Runner{cfg: Config{MaxParallel: 3}, known: map[journal.Key]queued{}, running: map[journal.Key]context.CancelCauseFunc{}}
	for n, who := range []fleet.OperatorName{"ann", "ann", "bob", "ann", "ann", "bob", ""} {
		r.known[commandKey(n)] = queued{operator: who}
		if n < 2 {
			r.running[commandKey(n)] = nil
		} else if n > 2 {
			r.queue = append(r.queue, commandKey(n))
		}
	}
	if i := r.nextLocked(); i < 0 || r.known[r.queue[i]].operator == "ann" {
		t.Errorf("next is %d of %v, want bob's, who has none running", i, r.queue)
	}
	r.running[commandKey(2)] = nil
	if i := r.nextLocked(); i >= 0 {
		t.Errorf("next is %d, but no slot is free", i)
	}
	r.known[commandKey(4)] = queued{runs: true}
	if i := r.nextLocked(); i != 1 {
		t.Errorf("next is %d, want the command started by an earlier agent", i)
	}
}
