package resource

import (
	"bytes"
	"context"
	"errors"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/feature/resource/converge"
	"fleet/node/fleet"
	"fleet/node/system/process"
)

// rig runs steps on a host whose data directory is temporary.
type rig struct {
	t       *testing.T
	data    string
	system  system
	secrets map[string]string
	started [][]string // arguments of the step's processes
}

type rigInputs = map[string]any

// An action is the name of one of the Part's actions, or a function like a converge.Action.
type action any

const (
	ensureFile    = document.ActionFile
	ensureService = document.ActionService
)

func newRig(t *testing.T) *rig {
	return &rig{t: t, data: t.TempDir(), system: localSystem(), secrets: map[string]string{}}
}

// part returns a new Part, as after an agent restart.
func (r *rig) part() *Part { return newPart(r, r.system) }

func (r *rig) File(name string) string { return filepath.Join(r.data, name) }

type rigResult struct {
	runcmd.Outcome
	stdout, stderr string
}

// lockedWriter accepts both streams of a program, as the runner's writers do.
type lockedWriter struct {
	mu sync.Mutex
	w  io.Writer
}

func (l *lockedWriter) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.w.Write(b)
}

func (r *rig) run(ctx context.Context, ensure action, inputs rigInputs, edit ...func(*runcmd.Task)) rigResult {
	var stdout, stderr bytes.Buffer
	task := (&runcmd.Task{
		Step: &document.Step{Action: "fleet:test", Inputs: inputs}, Account: process.Account{Own: true}, Stdout: &stdout, Stderr: &lockedWriter{w: &stderr},
		Env: []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "SSM_Content=private"},
		Start: func(ctx context.Context, spec process.Spec) (process.Exit, error) {
			r.started = append(r.started, spec.Args)
			spec.Kept = "" // the rig has no keepers
			return process.Run(ctx, spec)
		},
	}).WithSecrets(func(_ context.Context, name string, _ uint32) (string, error) {
		if value, ok := r.secrets[name]; ok {
			return value, nil
		}
		return "", errors.New("no grant for " + name)
	})
	var p runcmd.Plugin
	if name, ok := ensure.(string); ok {
		task.Step.Action = name
		p = r.part().Plugins()[name]
	} else {
		p = plugin{r.part(), ensure.(func(context.Context, *converge.Step) error)}
	}
	for _, f := range edit {
		f(task)
	}
	o := p.Run(ctx, task)
	for _, secret := range r.secrets {
		if all := o.Reason + stdout.String() + stderr.String() + strings.Join(slices.Concat(r.started...), " "); strings.Contains(all, strings.TrimSpace(secret)) {
			r.t.Errorf("a secret was revealed: %s", all)
		}
	}
	return rigResult{o, stdout.String(), stderr.String()}
}

// converges requires that check mode reports a change and leaves snapshot as it is, that a run
// makes the change, and that later runs change nothing. It returns the report of the change.
func (r *rig) converges(ensure action, inputs rigInputs, snapshot func() string) (report string) {
	r.t.Helper()
	defer delete(inputs, "check")
	for i, prefix := range []string{fleet.WouldChangePrefix, fleet.ChangedPrefix, "unchanged: ", "unchanged: "} {
		inputs["check"] = i%3 == 0
		before := snapshot()
		got := r.run(r.t.Context(), ensure, inputs)
		if got.State != fleet.Success || !strings.HasPrefix(got.stdout, prefix) {
			r.t.Fatalf("%v: got %+v, want %q", inputs, got, prefix)
		}
		if after := snapshot(); (after != before) != (i == 1) {
			r.t.Fatalf("%v: reported %q\nbefore:\n%s\nafter:\n%s", inputs, got.stdout, before, after)
		}
		if i == 1 {
			report = got.stdout
		}
	}
	return report
}

// refuses requires that a run fails and leaves snapshot as it is.
func (r *rig) refuses(ensure action, inputs rigInputs, reason string, snapshot func() string) {
	r.t.Helper()
	before := snapshot()
	if got := r.run(r.t.Context(), ensure, inputs); got.State != fleet.Failed || !strings.Contains(got.Reason, reason) {
		r.t.Errorf("%v: got %+v, want %q", inputs, got, reason)
	}
	if after := snapshot(); after != before {
		r.t.Errorf("%v failed, but changed\n%s\nto\n%s", inputs, before, after)
	}
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// reports requires that a run succeeds and prints a text.
func (r *rig) reports(ensure action, inputs rigInputs, want string) {
	r.t.Helper()
	if got := r.run(r.t.Context(), ensure, inputs); got.State != fleet.Success || !strings.Contains(got.stdout, want) {
		r.t.Errorf("%v: got %+v, want %q", inputs, got, want)
	}
}
