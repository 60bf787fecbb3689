package resource

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/feature/resource/converge"
	"fleet/node/fleet"
	"fleet/node/system/process"
)

// programs puts shell scripts in place of the system's programs, and returns their directory.
func (r *rig) programs(scripts map[string]string) string {
	dir := r.t.TempDir()
	for name, script := range scripts {
		r.must(os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script+"\n"), 0o755))
	}
	r.must(os.Symlink("/bin/sh", filepath.Join(dir, "sh")))
	r.system.path = []string{dir}
	return dir
}

func TestConverge(t *testing.T) {
	for _, c := range []struct {
		name           string
		check          any
		needed, done   int // changes until the state is reached, and those made
		stdout, reason string
	}{
		{name: "in sync", stdout: "unchanged: x\n"},
		{name: "corrected", needed: 1, done: 1, stdout: "changed: x: fix\n"},
		{name: "second pass", needed: 2, done: 2, stdout: "changed: x: fix\n"},
		{name: "no effect", needed: 9, done: 2, stdout: "changed: x: fix\n", reason: "x: the change did not take effect: fix"},
		{name: "check", check: " Yes", needed: 1, stdout: "would change: x: fix\n"},
		{name: "invalid check", check: "ture", needed: 1, reason: `input check: invalid value "ture": expected true, false, yes, no`},
	} {
		done := 0
		got := newRig(t).run(t.Context(), func(_ context.Context, s *converge.Step) error {
			if s.Subject = "x"; done == c.needed {
				return nil
			}
			return s.Change("fix", func() error { done++; return nil })
		}, rigInputs{"check": c.check})
		if got.stdout != c.stdout || got.Reason != c.reason || done != c.done || (got.State == fleet.Success) != (c.reason == "") {
			t.Errorf("%s: %+v after %d changes", c.name, got, done)
		}
	}
}

// After a boot, a step can come before Part.Run. A damaged guard file must not leave ports open.
func TestPortsRestoredFirst(t *testing.T) {
	const portsFile = "ports.nft"
	const portsHeader = "# fleet ports 1: written by fleet:port, and loaded when the agent starts\n"
	for _, state := range []string{`{"version":1}`, "{"} {
		r := newRig(t)
		calls := filepath.Join(r.programs(map[string]string{"nft": `echo "$@" >>"${0%/*}/calls"`}), "calls")
		r.must(os.WriteFile(r.File(portsFile), []byte(portsHeader), 0o600))
		r.must(os.WriteFile(r.File(guardFile), []byte(state), 0o600))
		g := r.part().guard
		for range 2 {
			if release, err := g.Hold(t.Context(), &converge.Step{}); err == nil {
				release()
			}
		}
		if got, _ := os.ReadFile(calls); string(got) != "-f "+r.File(portsFile)+"\n" {
			t.Errorf("%s: nft was called with %q", state, got)
		}
	}
}

func TestOutcomes(t *testing.T) {
	r := newRig(t)
	failing := func(_ context.Context, s *converge.Step) error {
		return s.Change("fix", func() error { return errors.New("broken") })
	}
	if got := r.run(t.Context(), failing, nil); got.State != fleet.Failed || got.stdout != "" || !strings.Contains(got.stderr, "broken") {
		t.Errorf("a failed change: %+v", got)
	}
	if got := r.run(t.Context(), failing, nil, func(t *runcmd.Task) { t.Account.Own = false }); !strings.Contains(got.Reason, "another user") {
		t.Errorf("as another user: %+v", got)
	}
	if got := r.run(t.Context(), func(context.Context, *converge.Step) error { return converge.Skip("n/a") }, nil); !got.Skipped || got.State != fleet.Success {
		t.Errorf("skipped: %+v", got)
	}
	ctx, stop := context.WithCancel(t.Context())
	got := r.run(ctx, func(ctx context.Context, s *converge.Step) error {
		stop()
		_, err := s.Read(ctx, "sleep", "600")
		return err
	}, nil)
	if got.State != fleet.Interrupted {
		t.Errorf("stopped: %+v", got)
	}
}

func TestStepInputs(t *testing.T) {
	tree, err := document.Tree([]byte("version: 1.10\nports: [22, '80', '']\nmap: {a: b}"))
	if err != nil {
		t.Fatal(err)
	}
	s := &converge.Step{Task: &runcmd.Task{Step: &document.Step{Action: document.ActionPort, Inputs: tree.(map[string]any)}}}
	for name, want := range map[string][]string{"version": {"1.10"}, "ports": {"22", "80"}, "absent": nil} {
		if got, err := s.Texts(name); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: %q, %v", name, got, err)
		}
	}
	for _, name := range []string{"ports", "map"} {
		if got, err := s.Text(name); err == nil {
			t.Errorf("%s as one value: %q", name, got)
		}
	}
	if err := s.CheckInputs(); err == nil || !strings.Contains(err.Error(), `"map"`) {
		t.Errorf("an unknown input: %v", err)
	}
}

func TestStepPrograms(t *testing.T) {
	r := newRig(t)
	r.programs(map[string]string{"show": `cat; echo "$LC_ALL/$SSM_Content/$1"; printf 'first\nlast\n' >&2; exit 3`})
	got := r.run(t.Context(), func(ctx context.Context, s *converge.Step) error {
		if out, err := s.Feed(ctx, "in ", "show", "a $b"); out != "in C//a $b\n" || converge.ExitCode(err) != 3 {
			t.Errorf("feed: %q, %v", out, err)
		}
		if _, err := s.Read(ctx, "missing"); converge.ExitCode(err) != -1 {
			t.Errorf("a missing program: %v", err)
		}
		return s.Run(ctx, process.Spec{Args: []string{"show"}})
	}, nil)
	if got.Reason != "show exited with code 3: last" || got.stdout != "" || !strings.Contains(got.stderr, "C//\n") {
		t.Errorf("run: %+v", got)
	}
}

// In check mode, the earlier steps of a document have not created what a step needs.
func TestCheckBeforeEarlierSteps(t *testing.T) {
	r := newRig(t)
	r.system.services.SystemdDir = r.programs(map[string]string{"systemctl": `[ "$1" = show ] && printf 'Id=app.service\nLoadState=not-found\nActiveState=inactive\n'`})
	for _, c := range []struct {
		ensure action
		inputs rigInputs
		want   string
	}{
		{ensureService, rigInputs{"name": "app"}, fleet.WouldChangePrefix},
		{ensureService, rigInputs{"name": "app", "state": "stopped", "enabled": true}, fleet.WouldChangePrefix},
		{ensureService, rigInputs{"name": "app", "state": "running", "enabled": false}, fleet.WouldChangePrefix},
		{ensureService, rigInputs{"name": "app", "enabled": false}, "unchanged: "},
		{ensureService, rigInputs{"name": "app", "state": "stopped"}, "unchanged: "},
		{ensureFile, rigInputs{"path": r.File("d/f"), "reload": "app"}, fleet.WouldChangePrefix},
		{ensureFile, rigInputs{"path": r.File("f"), "owner": "no-such-user", "group": "no-such-group", "reload": "app"}, fleet.WouldChangePrefix},
		{ensureUser, rigInputs{"name": "no-such-user", "group": "no-such-group", "groups": "no-such-group"}, fleet.WouldChangePrefix},
	} {
		c.inputs["check"] = true
		if got := r.run(t.Context(), c.ensure, c.inputs); got.State != fleet.Success || !strings.HasPrefix(got.stdout, c.want) {
			t.Errorf("%v: got %+v, want %q", c.inputs, got, c.want)
		}
	}
}
