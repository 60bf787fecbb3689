package softwarepkg

// This file runs the scripts that a step has planned. It saves the package's record before each one, so
// that the step can continue after a reboot. The step embeds that record, whose main fields are:
//
//   - Good: the last version whose installation succeeded.
//   - Partial: the version of the last script that has started since. While it is set, the package is incomplete.
//   - Change: the remaining scripts, and the version that is installed if they succeed (Result).
//
// If a script fails, the remaining ones are replaced with those that restore Good.
//
// Many installers ask for a reboot whenever they run. After a reboot, an "early validation" therefore runs
// the package's validate script first, and the installer runs again only if that fails.

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"runtime"
	"slices"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/inventoryspec"
)

// rollbackTime is how long each script of a rollback can run after the step has timed out.
const rollbackTime = 5 * time.Minute

// apply runs the remaining scripts. An error means that the record is not saved.
func (s *step) apply(ctx context.Context) (runcmd.Outcome, error) {
	c := s.Change
	for len(c.Scripts) > 0 {
		next := c.Scripts[0]
		if next.MayLack && !s.has(next) {
			c.Scripts = c.Scripts[1:]
			continue
		}

		// Save first, so that the package does not count as installed after a crash in the script.
		s.Partial = next.Of
		if err := s.save(); err != nil {
			return runcmd.Outcome{}, err
		}
		s.inventory.Refresh(inventoryspec.ComponentType)

		o := s.run(ctx, next)
		if o.State == fleet.Cancelled || o.State == fleet.Interrupted {
			return o, nil
		}

		c.Started++ // gives the next script a new ID
		failure := fmt.Sprintf("%s of %s %s: %s", next.file(), s.name, next.Of.Version, o.Reason)
		isEarlyValidation := next.Rebooted
		switch {
		case o.AsksForReboot():
			s.planAfterReboot()
			return o, s.save()
		case o.State == fleet.Success && isEarlyValidation:
			c.Scripts = nil // only the installer and its regular validation remained
		case o.State == fleet.Success:
			c.Scripts = c.Scripts[1:]

		// In the remaining cases, the script has failed.
		case isEarlyValidation:
			c.Scripts = c.Scripts[1:] // the installer has more to do
		case next.MayFail: // it only cleans up after an incomplete installation
			fmt.Fprintf(s.task.Stderr, "%s; continuing\n", failure)
			c.Scripts = c.Scripts[1:]
		case c.isRollingBack():
			return s.finish(c.failureOutcome("the rollback failed too, and the package is incomplete: " + failure))
		default:
			if canRestore := s.beginRollback(failure, o); !canRestore {
				return s.finish(c.failureOutcome("the package is incomplete"))
			}
		}
	}
	return s.complete(c)
}

// isRollingBack reports whether a script has failed, so that the remaining ones restore the last good version.
func (c *change) isRollingBack() bool { return c.Failure != "" }

// beginRollback records a script's failure, and replaces the remaining scripts with those that
// restore the last good version. It reports whether there is a version to restore.
func (s *step) beginRollback(failure string, o runcmd.Outcome) bool {
	c := s.Change
	c.Failure = failure
	c.Code = o.Code
	c.TimedOut = o.State == fleet.ExecutionTimedOut

	c.Scripts = s.rollbackScripts()
	if c.Scripts == nil {
		return false
	}

	// Remember the attempt, so that scheduled runs do not interrupt working software with it again.
	s.Rejected = &rejected{Attempt: s.attemptDigest(c.Result), Failure: failure}
	c.Result = s.Good
	return true
}

// complete records the result after the last script of a change, or of its rollback.
func (s *step) complete(c *change) (runcmd.Outcome, error) {
	// Read these two before the record changes. An uninstallation has no Result, so its version is that
	// of the last script.
	affected := cmp.Or(c.Result, s.Partial)
	arguments := s.installArguments(c.Result)

	s.Good = c.Result
	s.Partial = nil
	s.Since = time.Now().Truncate(time.Second)
	if c.isRollingBack() {
		return s.finish(c.failureOutcome("rolled back to " + s.Good.Version))
	}

	s.noteDigests()
	s.Arguments = arguments
	s.Rejected = nil
	o, err := s.finish(runcmd.Outcome{State: fleet.Success})
	if err != nil {
		return o, err
	}

	verb := "installed"
	if s.uninstall {
		verb = "uninstalled"
	}
	s.printLine("%s%s %s %s", fleet.ChangedPrefix, verb, s.name, affected.Version)
	return o, nil
}

// failureOutcome returns the outcome for the script that failed, with its consequence for the package.
func (c *change) failureOutcome(consequence string) runcmd.Outcome {
	o := runcmd.Outcome{State: fleet.Failed, Code: c.Code, Reason: c.Failure + "; " + consequence}
	if c.TimedOut {
		o.State = fleet.ExecutionTimedOut
	}
	if o.EndsDocument() { // the script's exit code has a special meaning, which could make the step a success
		o.Code = 1
	}
	return o
}

// finish ends the change, whether or not it succeeded, and returns o.
func (s *step) finish(o runcmd.Outcome) (runcmd.Outcome, error) {
	s.Change = nil
	if err := s.save(); err != nil {
		return o, err
	}
	if err := s.prune(); err != nil {
		fmt.Fprintf(s.task.Stderr, "cannot remove the files of an old version: %v\n", err)
	}
	if o.Reason != "" {
		fmt.Fprintln(s.task.Stderr, o.Reason) // the reason may be truncated
	}
	return o, nil
}

// run runs the next script of s.Change.
func (s *step) run(ctx context.Context, one script) runcmd.Outcome {
	limit := s.timeLeft()
	if s.Change.isRollingBack() {
		limit = max(limit, rollbackTime)
	}

	id := fmt.Sprint(s.Change.ID, "-", s.Change.Started)
	return s.runScript(ctx, id, one, s.scriptArguments(one), limit)
}

func (s *step) timeLeft() time.Duration {
	return max(time.Until(s.deadline).Round(time.Second), document.MinTimeout)
}

// runScript runs a script in its folder. As in SSM, its #! line has no effect.
func (s *step) runScript(ctx context.Context, id string, one script, env []string, limit time.Duration) runcmd.Outcome {
	host := platformOf(s.instance, runtime.GOOS, runtime.GOARCH)
	env = slices.Concat(distributorEnv(one.Name, s.host.ID(), host), proxyEnv(os.Getenv), env)

	line := "exec /bin/sh " + one.file()
	if runtime.GOOS == "windows" {
		line = powerShellCall(s.folder(one.Of), one.file())
	}
	s.printLine("running %s of %s %s", one.file(), s.name, one.Of.Version)
	return s.task.RunScript(ctx, id, line, s.folder(one.Of), env, limit)
}

// scriptArguments returns the variables of a script. In mergeEnv, the first list wins.
func (s *step) scriptArguments(one script) []string {
	requested := s.env     // the arguments of this step
	earlier := s.Arguments // those with which the earlier version, s.Good, was installed

	switch {
	case s.uninstall:
		return mergeEnv(requested, earlier)
	case !one.Of.is(s.Good): // the script is not from the earlier version
		return requested
	case s.Change.isRollingBack() && one.Name == uninstall: // remove what the new arguments installed
		return requested
	case s.Change.isRollingBack(): // install the earlier version as it was
		return earlier
	case one.Name == uninstall: // an upgrade removes the earlier version
		return mergeEnv(earlier, requested)
	}
	return s.installArguments(one.Of)
}
