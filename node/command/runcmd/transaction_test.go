package runcmd

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fleet/node/command/journal"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/system/process"
	"fleet/node/trust/ticket"
)

type transaction struct {
	unfinished bool
	busy, runs atomic.Int32 // busy is how often Busy still answers true
}

func (p *transaction) Busy(fleet.CommandID) bool       { return p.busy.Add(-1) >= 0 }
func (p *transaction) Unfinished(fleet.CommandID) bool { return p.unfinished }
func (p *transaction) Run(context.Context, *Task) Outcome {
	p.runs.Add(1)
	return Outcome{State: fleet.Success}
}

func TestTransactionAfterCrash(t *testing.T) {
	const step = `{"action":"aws:runShellScript","name":"a","inputs":{"runCommand":["x"]}}`
	for name, test := range map[string]struct {
		more       string // additional steps
		late       time.Duration
		unfinished bool
		cancelled  bool
		want       fleet.InvocationState
	}{
		"completed after the cutoff":  {late: time.Minute, unfinished: true, want: fleet.Success},
		"nothing was changed yet":     {late: time.Minute, want: fleet.Interrupted},
		"its slot was given up":       {late: time.Hour, unfinished: true, want: fleet.Interrupted},
		"another step would start":    {more: "," + strings.Replace(step, `"a"`, `"b"`, 1), late: time.Minute, unfinished: true, want: fleet.Interrupted},
		"cancelled while it was busy": {unfinished: true, cancelled: true, want: fleet.Cancelled},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, dir, k := newWorld(time.Now().Round(0)), t.TempDir(), commandKey(1)
			o := w.order(1, `{"schemaVersion":"2.2","idempotent":true,"mainSteps":[`+step+test.more+`]}`, nil)
			h := w.newHost(t, dir, nil)
			h.deliver(t, w.delivery(o))
			testcheck.NoError(t, h.journal.Start(k, 1, 0))
			testcheck.NoError(t, h.journal.Spawn(k, journal.Spawned{PID: 4242, Start: 1, Boot: "boot"}))
			p := &transaction{unfinished: test.unfinished}
			if test.cancelled {
				testcheck.NoError(t, h.journal.Cancel(k, w.cancellation(1).Cancel))
				p.busy.Store(2)
			}
			_, _ = h.journal.Close(), h.blobs.Close()

			h = w.newHost(t, dir, func(cfg *Config) {
				cfg.Plugins = Plugins{ActionShell: p}
				cfg.Kill = func(context.Context, process.Identity) (int, error) {
					if p.busy.Load() >= 0 {
						t.Error("killed during a transaction")
					}
					return 0, nil
				}
			})
			h.clock.set(time.Unix(0, o.ticket.NotAfter).Sub(w.begin)+test.late, false)
			h.start()
			if results, _ := h.reports(t, 1); results[0].State != test.want || (p.runs.Load() == 1) != (test.want == fleet.Success) {
				t.Errorf("%s after %d runs, want %s", results[0].State, p.runs.Load(), test.want)
			}
		})
	}
}

// A window's cutoff is the NotAfter of its tickets, so hosts must allow no skew after it.
func TestNoStartAfterNotAfter(t *testing.T) {
	now := time.Now()
	for late, want := range map[int64]bool{0: true, 1: false} {
		order := &ticket.Ticket{Kind: ticket.KindCommand, NotAfter: now.UnixNano() - late}
		accepted, started := decideDelivery(order, now, true, nil).state == Accepted, chooseCourse(&journal.Entry{}, order, true, now, true) == courseRun
		if accepted != want || started != want {
			t.Errorf("%d ns late: accepted %v, started from the queue %v", late, accepted, started)
		}
	}
}
