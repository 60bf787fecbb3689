package runcmd

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/system/process"
)

// A step that requests a reboot runs again afterwards, before any later step. The test
// intercepts the reboot command and restarts the host with a new boot ID.
func TestRestart(t *testing.T) {
	const counted = "echo %[1]s >>'%[2]s'; n=$(grep -c %[1]s '%[2]s'); echo %[1]s$n"
	if o := applyExitRules(&document.Step{Action: ActionScript}, Outcome{State: fleet.Failed, Code: exitReboot}); o.restart || !o.exits {
		t.Errorf("a script of fleet run: %+v", o)
	}
	tests := []struct {
		name    string
		second  string // what the second of three steps does, when it has printed its number
		agents  int    // agent restarts before the reboot
		cancel  bool   // cancel during the shutdown
		refuse  bool   // the reboot command fails
		state   fleet.InvocationState
		words   string
		printed string
		asked   int // expected reboot requests
	}{
		{name: "once", second: "[ $n = 2 ] || exit 194", state: fleet.Success, printed: "a1 b1 b2 c1", asked: 1},
		{name: "the agent comes first", second: "[ $n = 2 ] || exit 194", agents: 1, state: fleet.Success, printed: "a1 b1 b2 c1", asked: 2},
		{name: "again and again", second: "exit 194", state: fleet.Failed, words: "limit of 10 reboots",
			printed: "a1 b1 b2 b3 b4 b5 b6 b7 b8 b9 b10 b11", asked: maxRestarts},
		{name: "cancelled", second: "exit 194", cancel: true, state: fleet.Cancelled, printed: "a1 b1", asked: 1},
		{name: "refused", second: "exit 194", refuse: true, state: fleet.Failed, words: "failed to reboot", printed: "a1 b1", asked: 1},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			ran := filepath.Join(dir, "ran")
			step := func(name, then string) in {
				return in{"runCommand": fmt.Sprintf(counted, name, ran) + "\n" + then, "onFailure": "exit"}
			}
			var boots atomic.Int32
			asked := make(chan struct{}, 20)
			total := 0
			w := newWorld(time.Now().Round(0))
			begin := func() *host {
				h := w.newHost(t, dir, func(cfg *Config) {
					cfg.Restart = true
					cfg.Boot = func() (string, error) { return fmt.Sprint("boot ", boots.Load()), nil }
					cfg.Starter = func(ctx context.Context, spec process.Spec) (process.Exit, error) {
						if spec.Args[0] != rebootCommand()[0] {
							return process.Run(ctx, spec)
						}
						asked <- struct{}{}
						if test.refuse {
							return process.Exit{Code: 1}, nil
						}
						return process.Exit{}, nil
					}
				})
				h.start()
				return h
			}
			h := begin()
			h.deliver(t, w.delivery(w.order(1, steps(step("a", ""), step("b", test.second), step("c", "")), nil)))
			agents := test.agents
			for {
				if results, _ := h.quorum.got(); len(results) > 0 {
					break
				}
				select {
				case <-asked:
					total++
				case <-time.After(20 * time.Millisecond):
					continue
				}
				switch {
				case test.refuse:
				case test.cancel:
					h.cancel(t, w.cancellation(1))
				default:
					h.halt(t)
					if agents--; agents < 0 {
						boots.Add(1)
					}
					h = begin()
				}
			}
			total += len(asked) // a refused request may have its result before the loop sees the request

			results, details := h.reports(t, 1)
			var printed strings.Builder
			for _, s := range details[0].Steps {
				printed.Write(s.Stdout.Inline)
			}
			got := strings.Join(strings.Fields(printed.String()), " ")
			if r := results[0]; r.State != test.state || !strings.Contains(r.Reason, test.words) || got != test.printed || total != test.asked {
				t.Errorf("got %v, %q, printed %q, asked %d times; want %v, %q, %q, %d", r.State, r.Reason, got, total, test.state, test.words, test.printed, test.asked)
			}
			until(t, "nothing is left", func() bool { left, err := os.ReadDir(filepath.Join(dir, "work")); return err == nil && len(left) == 0 })
		})
	}
}
