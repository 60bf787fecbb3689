// Package converge has what all resource actions share: a step's inputs, the programs that it
// runs, its report, and the passes that bring the host to the wanted state.
package converge

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/actions"
)

// An Action makes one pass over its resource. It calls Step.Change for each difference.
type Action func(ctx context.Context, s *Step) error

// Skip is the error of a step that does not apply to this host.
type Skip string

func (s Skip) Error() string { return string(s) }

// maxPasses allows one pass to collect a process started before an agent restart, one to
// change the host, and one to verify.
const maxPasses = 3

var errTimedOut = errors.New("the step timed out")

// ErrReboot ends a step with exitReboot, so that the runner reboots the host and runs it again.
var ErrReboot = errors.New("the host must reboot")

const exitReboot = 3010

// RunLimited calls run with the sum of the steps' timeouts, and converts its error.
func RunLimited(ctx context.Context, t *runcmd.Task, steps []*document.Step, run func(context.Context) error) runcmd.Outcome {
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

	reason, skipped := errors.AsType[Skip](err)
	switch {
	case err == nil:
		return runcmd.Outcome{State: fleet.Success}
	case skipped:
		return runcmd.Skip("%s", string(reason))
	case ctx.Err() != nil:
		return runcmd.StoppedOutcome(ctx, -1)
	case errors.Is(err, ErrReboot):
		return runcmd.Outcome{State: fleet.Failed, Code: exitReboot}
	case limited.Err() != nil:
		return runcmd.Outcome{State: fleet.ExecutionTimedOut, Code: -1, Reason: fmt.Sprintf("timed out after %s", timeout)}
	}

	fmt.Fprintln(t.Stderr, err) // the reason is cut after 256 bytes
	return runcmd.Outcome{State: fleet.Failed, Code: 1, Reason: err.Error()}
}

// Admit checks that a step can run on this host, and reads its input check.
func (s *Step) Admit() (err error) {
	if s.Check, err = s.Flag("check", false); err != nil {
		return err
	}

	implemented := actions.Implemented(s.Step.Action) // on any operating system
	supportHere := actions.All[s.Step.Action].On(runtime.GOOS)
	switch {
	case implemented && !supportHere.Runs():
		return fmt.Errorf("%s is not supported on %s", s.Step.Action, runtime.GOOS)
	case !s.Account.Own: // the agent would read and write files with its own permissions
		return fmt.Errorf("%s cannot run as another user", s.Step.Action)
	}
	return nil
}

// Converge repeats an action until a pass finds nothing to change.
func (s *Step) Converge(ctx context.Context, ensure Action) error {
	if err := s.Admit(); err != nil {
		return err
	}

	for pass := 1; ; pass++ {
		s.Differences = nil
		s.Verifying = pass == maxPasses
		if err := ensure(ctx, s); err != nil {
			return err
		}

		converged := len(s.Differences) == 0
		unchanged := converged && pass == 1
		switch {
		case unchanged && s.Resumed && !s.Check:
			// The step started a process before the agent restarted, and nothing is left to do now.
			// That process presumably made the change, so report one instead of "unchanged".
			return s.Change("finished while the agent restarted", func() error { return nil })
		case unchanged:
			fmt.Fprintf(s.Stdout, "unchanged: %s\n", s.Subject)
			return nil
		case converged || s.Check:
			return nil
		case s.Verifying:
			return fmt.Errorf("%s: the change did not take effect: %s", s.Subject, strings.Join(s.Differences, "; "))
		}
	}
}
