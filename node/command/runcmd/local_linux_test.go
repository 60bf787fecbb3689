package runcmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fleet/node/command/journal"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/system/process"
	"fleet/node/trust/ticket"
)

// localRun is the caller's side of a local run, across agents.
type localRun struct {
	dir, document string
	refuse        error // from Starting
	hooks         Hooks

	mu      sync.Mutex // guards what follows
	output  string
	spawned *journal.Spawned
	outcome *Outcome
}

// newLocalRun has a step for each script. A script can note a word in the file "ran", and wait for the file "go".
func newLocalRun(t *testing.T, scripts ...string) *localRun {
	t.Helper()
	l := &localRun{dir: t.TempDir()}
	var inputs []in
	for _, s := range scripts {
		inputs = append(inputs, in{"timeoutSeconds": "60", "runCommand": []string{
			"d='" + l.dir + `'; note() { printf "$1 " >>"$d/ran"; }; hold() { until [ -f "$d/go" ]; do sleep 0.02; done; }`, s,
		}})
	}
	l.document = steps(inputs...)
	return l
}

func (l *localRun) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.output += string(b)
	return len(b), nil
}

func (l *localRun) observer() Observer {
	return Observer{Stdout: l, Stderr: l, Hooks: l.hooks, StepEnded: func() { fmt.Fprint(l, "|") }, Done: func(o Outcome) { l.outcome = &o }}
}

func (l *localRun) ran() string {
	b, _ := os.ReadFile(filepath.Join(l.dir, "ran"))
	return string(b)
}

// start calls RunLocal as soon as the agent is serving. The returned function waits for it to return.
func (l *localRun) start(t *testing.T, h *host, resume bool) (wait func() error) {
	t.Helper()
	until(t, "the agent serves", func() bool { h.mu.Lock(); defer h.mu.Unlock(); return h.serving })
	returned := make(chan error, 1)
	go func() {
		returned <- h.RunLocal(t.Context(), Local{
			ID: commandID(1), Document: []byte(l.document), Resume: resume, Leftover: l.spawned, Observer: l.observer(),
			Starting: func() error { return l.refuse }, Spawned: func(s journal.Spawned) error { l.spawned = &s; return nil },
		})
	}()
	return func() error { return <-returned }
}

func (l *localRun) expect(t *testing.T, err error, state fleet.InvocationState, ran string) {
	t.Helper()
	if err != nil || l.outcome == nil || l.outcome.State != state || l.ran() != ran {
		t.Fatalf("got %v, %+v, and ran %q; want %s and %q", err, l.outcome, l.ran(), state, ran)
	}
	if left, err := os.ReadDir(filepath.Join(l.dir, "work")); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

func (l *localRun) agent(t *testing.T, w *world, change func(*Config)) *host {
	t.Helper()
	h := w.newHost(t, l.dir, change)
	h.start()
	return h
}

func TestLocalRun(t *testing.T) {
	l := newLocalRun(t, "note a; printf one", "note b; echo two >&2")
	h := l.agent(t, newWorld(time.Now()), nil)
	l.refuse = errors.New("the disk is full")
	if err := l.start(t, h, false)(); !errors.Is(err, l.refuse) || l.ran() != "" {
		t.Errorf("a run that was not recorded: %v; ran %q", err, l.ran())
	}
	l.refuse = nil
	l.expect(t, l.start(t, h, false)(), fleet.Success, "a b ")
	if results, _ := h.quorum.got(); l.output != "one|two\n|" || len(results) > 0 || len(h.journal.Entries()) > 0 {
		t.Errorf("output %q, %d results, %d journal entries", l.output, len(results), len(h.journal.Entries()))
	}
}

func TestLocalRunOutlivesTheAgent(t *testing.T) {
	groups := process.OpenCgroups()
	if !groups.Outlive() {
		t.Skip("no control groups that outlive a service: ", groups)
	}
	for name, lost := range map[string]bool{"continues": false, "its progress is lost": true} {
		t.Run(name, func(t *testing.T) {
			l, w := newLocalRun(t, "note a; hold; echo kept", "note b"), newWorld(time.Now())
			config := func(cfg *Config) { cfg.Cgroups, cfg.Outlive = groups, true }
			h := l.agent(t, w, config)
			wait := l.start(t, h, false)
			until(t, "it runs", func() bool { return l.ran() != "" })
			if h.halt(t); wait() != nil || l.outcome != nil {
				t.Fatalf("the agent that stopped reported %+v", l.outcome)
			}
			h = l.agent(t, w, config)
			if lost {
				h.SweepLocal(nil)
				if l.expect(t, l.start(t, h, true)(), fleet.Interrupted, "a "); !strings.Contains(l.outcome.Reason, "were killed") {
					t.Errorf("reason: %s", l.outcome.Reason)
				}
				return
			}
			h.SweepLocal([]fleet.CommandID{commandID(1)})
			wait = l.start(t, h, true)
			write(t, filepath.Join(l.dir, "go"))
			if l.expect(t, wait(), fleet.Success, "a b "); !strings.Contains(l.output, "kept\n") {
				t.Errorf("output: %q", l.output)
			}
		})
	}
}

// TestLocalRunRestartsTheHost catches the restart command, and changes the boot ID instead.
func TestLocalRunRestartsTheHost(t *testing.T) {
	l, w := newLocalRun(t, "note a", `note b; [ -f "$d/go" ] || exit 194`, "note c"), newWorld(time.Now())
	var asked atomic.Bool
	agent := func(boot string) *host {
		return l.agent(t, w, func(cfg *Config) {
			cfg.Restart, cfg.Boot = true, func() (string, error) { return boot, nil }
			cfg.Starter = func(ctx context.Context, spec process.Spec) (process.Exit, error) {
				if spec.Args[0] != rebootCommand()[0] {
					return process.Run(ctx, spec)
				}
				asked.Store(true)
				return process.Exit{}, nil
			}
		})
	}
	h := agent("first")
	wait := l.start(t, h, false)
	until(t, "it asks for a restart", asked.Load)
	if h.halt(t); wait() != nil || l.outcome != nil {
		t.Fatalf("before the restart: %+v", l.outcome)
	}
	write(t, filepath.Join(l.dir, "go"))
	h = agent("second")
	h.SweepLocal([]fleet.CommandID{commandID(1)})
	l.expect(t, l.start(t, h, true)(), fleet.Success, "a b b c ")
}

func TestExclusiveWaitsForALocalRun(t *testing.T) {
	l, w := newLocalRun(t, "note a; hold; note b"), newWorld(time.Now())
	seen := make(chan string, 1)
	h := l.agent(t, w, func(cfg *Config) {
		cfg.Plugins = StandardPlugins()
		cfg.Plugins["fleet:alone"] = pluginFunc(func(ctx context.Context, task *Task) Outcome {
			if release, err := task.Exclusive(ctx); err == nil {
				defer release()
			}
			seen <- l.ran()
			return Outcome{State: fleet.Success}
		})
	})
	wait := l.start(t, h, false)
	until(t, "it runs", func() bool { return l.ran() != "" })
	h.deliver(t, w.delivery(w.order(2, `{"schemaVersion":"2.2","mainSteps":[{"action":"fleet:alone","name":"s","inputs":{}}]}`, nil)))
	until(t, "the command waits", func() bool { h.mu.Lock(); defer h.mu.Unlock(); return h.exclusiveWake != nil })
	if err := h.RunLocal(t.Context(), Local{ID: commandID(3)}); !errors.Is(err, ErrBusy) {
		t.Errorf("another local run: %v", err)
	}
	write(t, filepath.Join(l.dir, "go"))
	testcheck.NoError(t, wait())
	if ran := <-seen; ran != "a b " {
		t.Errorf("the command was alone after %q", ran)
	}
}

func TestDepartCancelsALocalRun(t *testing.T) {
	l := newLocalRun(t, "note a; hold", "note b")
	h := l.agent(t, newWorld(time.Now()), nil)
	wait := l.start(t, h, false)
	until(t, "it runs", func() bool { return l.ran() != "" })
	h.Depart(t.Context())
	l.expect(t, wait(), fleet.Cancelled, "a ")
}

func TestOnlyDerivedCommandsAreRollouts(t *testing.T) {
	l, w := newLocalRun(t, "printf $FLEET_COMMAND_ID"), newWorld(time.Now())
	h := l.agent(t, w, func(cfg *Config) {
		cfg.Rollout = func(context.Context, *ticket.Ticket, []string, map[string][]string) *Observer {
			return new(l.observer())
		}
	})
	derived := fleet.DerivedID("rollout")
	for i, id := range []fleet.CommandID{commandID(1), fleet.CommandID(derived)} {
		o := w.order(1, l.document, map[string][]string{document.Association: {"a", "1", "revision"}})
		o.ticket.Command = id
		h.deliver(t, w.delivery(o))
		if results, _ := h.reports(t, i+1); results[i].State != fleet.Success {
			t.Errorf("%s: %+v", id, results[i].Result)
		}
	}
	if l.output != derived+"|" || l.outcome == nil {
		t.Errorf("the observer got %q and %+v", l.output, l.outcome)
	}
}
