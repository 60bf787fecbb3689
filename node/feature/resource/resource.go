// Package resource implements the idempotent actions: files, packages, services, accounts,
// kernel settings, ports and domain joins.
//
// Each compares the host with its inputs, and changes only what differs. Comparing happens in
// the agent, so a run that changes nothing is cheap. Programs that change the host are started
// like those of any step. After a change the action compares again, and fails unless the host
// has reached the state.
package resource

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/feature/patch"
	"fleet/node/fleet"
	"fleet/node/spec/actions"
)

// An action makes one pass over its resource. It calls step.change for each difference.
type action func(ctx context.Context, s *step) error

// Part provides the resource actions as command plugins. They share one rollback guard.
type Part struct {
	guard     *guard
	values    Values
	snapshots *patch.Part // may be nil
}

// New returns the Part for host.
func New(host Host) *Part { return &Part{guard: newGuard(host)} }

// Run recovers from a change that a crash interrupted, and then waits until ctx is done.
func (p *Part) Run(ctx context.Context) error {
	p.guard.recover(ctx)
	<-ctx.Done()
	return nil
}

// Plugins returns the actions.
func (p *Part) Plugins() runcmd.Plugins {
	return runcmd.Plugins{
		document.ActionPackage:    plugin{p, ensurePackage},
		document.ActionService:    plugin{p, ensureService},
		document.ActionFile:       plugin{p, ensureFile},
		document.ActionLine:       plugin{p, ensureLine},
		document.ActionBlock:      plugin{p, ensureBlock},
		document.ActionTree:       plugin{p, ensureTree},
		document.ActionUser:       plugin{p, ensureUser},
		document.ActionPort:       plugin{p, ensurePort},
		document.ActionDomainJoin: plugin{p, ensureDomain},
		"fleet:group":             plugin{p, ensureGroup},
		"fleet:sysctl":            plugin{p, ensureSysctl},
	}
}

type plugin struct {
	part   *Part
	ensure action
}

// skip is the error of a step that does not apply to this host.
type skip string

func (s skip) Error() string { return string(s) }

// maxPasses allows one pass to collect a process started before an agent restart, one to
// change the host, and one to verify.
const maxPasses = 3

var errTimedOut = errors.New("the step timed out")

// errReboot ends a step with exitReboot, so that the runner reboots the host and runs it again.
var errReboot = errors.New("the host must reboot")

const exitReboot = 3010

// Run implements runcmd.Plugin.
func (p plugin) Run(ctx context.Context, t *runcmd.Task) runcmd.Outcome {
	// The step may already have run, as part of an earlier step's transaction.
	if early, ok := t.Siblings.Results[t.Step]; ok {
		fmt.Fprint(t.Stdout, early.Stdout)
		return early.Outcome
	}

	if actions.All[t.Step.Action].ChangesFiles() {
		return p.part.runFileSteps(ctx, t)
	}
	return runLimited(ctx, t, []*document.Step{t.Step}, func(ctx context.Context) error {
		return p.converge(ctx, &step{Task: t, guard: p.part.guard, snapshots: p.part.snapshots})
	})
}

// runLimited calls run with the sum of the steps' timeouts, and converts its error.
func runLimited(ctx context.Context, t *runcmd.Task, steps []*document.Step, run func(context.Context) error) runcmd.Outcome {
	var timeout time.Duration
	for _, s := range steps {
		own, err := s.Timeout()
		if err != nil {
			return runcmd.Outcome{State: fleet.Failed, Code: -1, Reason: err.Error()}
		}
		timeout += own
	}

	limited, cancel := context.WithTimeoutCause(ctx, timeout, errTimedOut)
	defer cancel()
	err := run(limited)

	reason, skipped := errors.AsType[skip](err)
	switch {
	case err == nil:
		return runcmd.Outcome{State: fleet.Success}
	case skipped:
		return runcmd.Outcome{State: fleet.Success, Skipped: true, Reason: fleet.ReasonSkipped + string(reason)}
	case ctx.Err() != nil:
		return runcmd.StoppedOutcome(ctx, -1)
	case errors.Is(err, errReboot):
		return runcmd.Outcome{State: fleet.Failed, Code: exitReboot}
	case limited.Err() != nil:
		return runcmd.Outcome{State: fleet.ExecutionTimedOut, Code: -1, Reason: fmt.Sprintf("timed out after %s", timeout)}
	}

	fmt.Fprintln(t.Stderr, err) // the reason is cut after 256 bytes
	return runcmd.Outcome{State: fleet.Failed, Code: 1, Reason: err.Error()}
}

// admit checks that a step can run on this host, and reads its input check.
func (s *step) admit() (err error) {
	if s.check, err = s.flag("check", false); err != nil {
		return err
	}

	canJoin := runtime.GOOS == "windows" || (runtime.GOOS == "linux" && s.Account.Own)
	unsupportedJoin := s.Step.Action == document.ActionDomainJoin && !canJoin
	switch {
	case unsupportedJoin && writtenForAWS(s) && !s.Step.Old:
		return skip("aws:domainJoin runs only on Linux, as root") // as in release 0.2.0
	case actions.Implemented(s.Step.Action) && !actions.All[s.Step.Action].On(runtime.GOOS).Runs():
		return fmt.Errorf("%s is not supported on %s", s.Step.Action, runtime.GOOS)
	case !s.Account.Own: // the agent would read and write files with its own permissions
		return fmt.Errorf("%s cannot run as another user", s.Step.Action)
	}
	return nil
}

// converge repeats an action until a pass finds nothing to change.
func (p plugin) converge(ctx context.Context, s *step) error {
	if err := s.admit(); err != nil {
		return err
	}

	for pass := 1; ; pass++ {
		s.differences = nil
		s.verifying = pass == maxPasses
		if err := p.ensure(ctx, s); err != nil {
			return err
		}

		converged := len(s.differences) == 0
		unchanged := converged && pass == 1
		switch {
		case unchanged && s.Resumed && !s.check:
			return s.change("finished while the agent restarted", func() error { return nil })
		case unchanged:
			fmt.Fprintf(s.Stdout, "unchanged: %s\n", s.subject)
			return nil
		case converged || s.check:
			return nil
		case s.verifying:
			return fmt.Errorf("%s: the change did not take effect: %s", s.subject, strings.Join(s.differences, "; "))
		}
	}
}
