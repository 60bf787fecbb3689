package runcmd

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
	"fleet/node/system/process"
)

// Whichever step is running when the agent exits, the next agent reports one result with the
// full output, and nothing runs twice.
func TestCommandOutlivesTheAgent(t *testing.T) {
	groups := process.OpenCgroups()
	if !groups.Outlive() {
		t.Skip("no control groups that outlive a service: ", groups)
	}
	const wait = `; until [ -f $d/go ]; do sleep 0.01; done; echo end of `
	for name, test := range map[string]struct {
		between func(t *testing.T, h *host, dir string) // called between the two agents
		then    func(t *testing.T, h *host)             // called while the second agent runs
		state   fleet.InvocationState
		stdout  []string // expected output of each step
		ran     string
	}{
		"goes on": {state: fleet.Success, stdout: []string{"end of a\n", "end of b\n"}, ran: "a b "},
		"and ends before the next one is there": {state: fleet.Success, stdout: []string{"end of a\n", "end of b\n"}, ran: "a b ",
			between: func(t *testing.T, _ *host, dir string) {
				write(t, filepath.Join(dir, "go"))
				time.Sleep(200 * time.Millisecond)
			}},
		"is cancelled after it": {state: fleet.Cancelled, stdout: []string{""}, ran: "a ",
			then: func(t *testing.T, h *host) {
				if a := h.cancel(t, h.w.cancellation(1)); a.State != Accepted {
					t.Errorf("cancel: %+v", a)
				}
			}},
		"the host is started anew": {state: fleet.Interrupted, ran: "a ",
			between: func(_ *testing.T, h *host, _ string) { h.cfg.Boot = func() (string, error) { return "another", nil } },
			// The keeper survives this simulated reboot. If its script ended, it would write to the directory that the agent is removing.
			then: func(*testing.T, *host) {}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			w := newWorld(time.Now().Round(0))
			boot := process.BootID
			config := func(cfg *Config) {
				cfg.Cgroups, cfg.Outlive = groups, true
				cfg.Boot = func() (string, error) { return boot() }
			}
			script := func(step string) map[string]any {
				return map[string]any{"timeoutSeconds": "60", "runCommand": []string{"d=" + dir + "; printf '" + step + " ' >>$d/ran" + wait + step}}
			}
			h := w.newHost(t, dir, config)
			h.start()
			h.deliver(t, w.delivery(w.order(1, steps(script("a"), script("b")), nil)))
			until(t, "it runs", func() bool { b, _ := os.ReadFile(filepath.Join(dir, "ran")); return len(b) > 0 })
			h.halt(t)
			if results, _ := h.quorum.got(); len(results) > 0 {
				t.Fatalf("the agent that stopped said %+v", results[0])
			}
			if test.between != nil {
				test.between(t, h, dir)
				if id, err := h.cfg.Boot(); err == nil && id == "another" {
					boot = h.cfg.Boot
				}
			}
			h = w.newHost(t, dir, config)
			h.start()
			if test.then != nil {
				test.then(t, h)
			} else {
				write(t, filepath.Join(dir, "go"))
			}
			results, details := h.reports(t, 1)
			if results[0].State != test.state {
				t.Errorf("%s (%s), want %s", results[0].State, results[0].Reason, test.state)
			}
			if b, _ := os.ReadFile(filepath.Join(dir, "ran")); string(b) != test.ran {
				t.Errorf("ran %q, want %q", b, test.ran)
			}
			if details[0] != nil {
				var got []string
				for _, s := range details[0].Steps {
					got = append(got, string(s.Stdout.Inline))
				}
				if strings.Join(got, "|") != strings.Join(test.stdout, "|") {
					t.Errorf("printed %q, want %q", got, test.stdout)
				}
			}
			if e, _ := h.journal.Lookup(commandKey(1)); test.state != fleet.Success {
				for _, s := range e.Spawned {
					if n, err := groups.KillLeftover(t.Context(), process.Identity{PID: s.PID, Start: s.Start, Boot: s.Boot, Mark: s.Mark}); n != 0 || err != nil {
						t.Errorf("%d processes were still there, %v", n, err)
					}
				}
			}
			until(t, "nothing is left", func() bool { left, err := os.ReadDir(filepath.Join(dir, "work")); return err == nil && len(left) == 0 })
		})
	}
}

// namedScripts is a plugin whose script "a" succeeds at once.
type namedScripts struct {
	dir   string
	names []string
}

func (p namedScripts) Run(ctx context.Context, t *Task) (o Outcome) {
	for _, name := range p.names {
		o = t.RunScript(ctx, name, "printf "+name+" >>ran; [ "+name+" = a ] && exit; until [ -f go ]; do sleep 0.01; done; exit 7", p.dir, nil, time.Minute)
	}
	return o
}

// A plugin that skips its finished scripts after a restart gets the result of the one that was running.
func TestNamedScriptOutlivesTheAgent(t *testing.T) {
	groups := process.OpenCgroups()
	if !groups.Outlive() {
		t.Skip("no control groups that outlive a service: ", groups)
	}
	dir, w := t.TempDir(), newWorld(time.Now().Round(0))
	start := func(names ...string) *host {
		h := w.newHost(t, dir, func(cfg *Config) {
			cfg.Cgroups, cfg.Outlive, cfg.Boot, cfg.Plugins = groups, true, process.BootID, Plugins{ActionShell: namedScripts{dir, names}}
		})
		h.start()
		return h
	}
	ran := func() string { b, _ := os.ReadFile(filepath.Join(dir, "ran")); return string(b) }
	h := start("a", "b")
	h.deliver(t, w.delivery(w.order(1, steps(map[string]any{"timeoutSeconds": "60", "runCommand": []string{"unused"}}), nil)))
	until(t, "it runs", func() bool { return ran() == "ab" })
	h.halt(t)
	h = start("b")
	write(t, filepath.Join(dir, "go"))
	if results, _ := h.reports(t, 1); results[0].Reason != "exit code 7" || ran() != "ab" {
		t.Errorf("got %+v, and ran %q", results[0], ran())
	}
}

func write(t *testing.T, path string) {
	t.Helper()
	testcheck.NoError(t, os.WriteFile(path, nil, 0o600))
}

func until(t *testing.T, what string, done func() bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	for !done() {
		if !sleep.For(ctx, 5*time.Millisecond) {
			t.Fatalf("not so: %s", what)
		}
	}
}

func TestProgressGolden(t *testing.T) {
	p := progress{Version: progressVersion, Exits: []bool{true}, Steps: []StepDetail{{Name: "a", Plugin: ActionShell, State: fleet.Success, Code: 168}}}
	testcheck.Golden(t, "progress.v1", wire.MustMarshal(&p))
}
