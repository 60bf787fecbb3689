package runcmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"fleet/node/command/journal"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/node/lib/sleep"
	"fleet/node/lib/wire"
	"fleet/node/spec/definition"
	"fleet/node/system/process"
)

// A patch installation owns its host until it has a result, across reboots. Patch commands,
// associations and the commands of windows and runbooks wait for it. Sessions and other
// commands of operators do not, so that they can repair a host whose installation hangs.
//
// The waiting also goes the other way. If such work is already running when an installation starts,
// the installation yields: it blocks new work, but runs no step until the earlier work has ended.
// That work may restart the agent or the host, so a marker file records that nothing was installed yet.

// A claim specifies whether a command owns the host (a patch installation), waits for the
// owner, or ignores it.
type claim uint8

const (
	claimNone   claim = iota // runs regardless of an installation
	claimYields              // does not start while an installation owns the host
	claimOwns                // is an installation
)

// claimOf classifies a command. One that does not parse is rejected elsewhere.
func (r *Runner) claimOf(id fleet.CommandID, content, parameters []byte) claim {
	steps := r.patchSteps(content, parameters)
	installs := slices.ContainsFunc(steps, func(s document.Step) bool { return s.Inputs["operation"] == fleet.PatchInstall })
	sentByVoters := fleet.IsDerivedID(string(id)) // for a window, association or runbook

	switch {
	case installs || r.drainsAndReboots(content):
		return claimOwns
	case len(steps) > 0 || sentByVoters:
		return claimYields
	}
	return claimNone
}

// drainsAndReboots reports whether a command is a reboot with scripts. That owns the host like an
// installation, or an association could change the host in the middle of it.
func (r *Runner) drainsAndReboots(content []byte) bool {
	doc, err := r.documents.parse(content)
	return err == nil && slices.ContainsFunc(doc.Steps, func(s document.Step) bool { return s.Action == document.ActionDrainAndReboot })
}

// patchSteps returns the patch steps of a command, or nil if it does not parse.
func (r *Runner) patchSteps(content, parameters []byte) []document.Step {
	doc, err := r.documents.parse(content)
	if err != nil || !doc.MayRun(definition.PatchAction, definition.PatchActionV2, definition.PatchActionV3) {
		return nil
	}

	var values wire.StringMap
	if len(parameters) > 0 {
		if err := wire.Unmarshal(parameters, &values); err != nil {
			return nil
		}
	}
	steps, _ := definition.PatchSteps(doc, values) //nolint:errcheck // the step reports it
	return steps
}

// ownerLocked returns the command that owns the host, or "".
func (r *Runner) ownerLocked() fleet.CommandID {
	for k, q := range r.known {
		if q.claim == claimOwns && r.hasStartedLocked(k) {
			return k.Command
		}
	}
	return ""
}

// hasStartedLocked reports whether this agent process or an earlier one has started a command.
func (r *Runner) hasStartedLocked(k journal.Key) bool {
	return r.known[k].runs || r.running[k] != nil
}

// yieldingName is the file that marks an installation that has started, but has only waited.
// The next agent can start it again, also after a reboot.
func yieldingName(k journal.Key) string { return restartName(k) + "-yielding" }

func (r *Runner) hasOnlyYielded(k journal.Key) bool { return r.exists(yieldingName(k)) }

// awaitUnattended makes a patch installation wait for unattended work that was already running
// when it started. That work may reboot the host or replace the agent; detached then reports that the
// next agent continues to wait. For any other command, it returns at once.
func (r *Runner) awaitUnattended(ctx context.Context, e *journal.Entry) (detached bool, err error) {
	k := e.Key

	// Write the marker file, unless an earlier agent did, or there is nothing to wait for.
	if !r.hasOnlyYielded(k) {
		r.mu.Lock()
		blocker := r.blockerOfLocked(k)
		r.mu.Unlock()
		if blocker == "" {
			return false, nil
		}
		if err := r.writeSafely(yieldingName(k), nil); err != nil {
			return false, fmt.Errorf("nothing was installed: %w", err)
		}
	}

	defer r.setWaiting(k, "")
	if err := r.waitForEarlierWork(ctx, e); err != nil {
		return false, err
	}

	// Only an agent shutdown is handled here. If the command was canceled, its first step reports that.
	if errors.Is(context.Cause(ctx), process.ErrDetached) {
		return true, nil
	}

	// The removal must be durable before any step runs, or a crash could start the installation twice.
	removeErr := r.dir.Remove(yieldingName(k))
	return false, errors.Join(removeErr, private.SyncRoot(r.dir))
}

// waitForEarlierWork polls until an installation has nothing left to wait for, or ctx is done. It
// returns an error only after drainTimeout.
func (r *Runner) waitForEarlierWork(ctx context.Context, e *journal.Entry) error {
	// The time that earlier agents waited counts toward the timeout.
	waited := max(0, r.cfg.Now().Sub(time.Unix(0, e.Started)))
	deadline := time.Now().Add(drainTimeout - waited)

	blocker := "a reboot or agent restart" // the cause if the deadline has already passed
	for time.Now().Before(deadline) {
		blocker = r.updateYielding(e.Key)
		if blocker == "" {
			return nil
		}
		r.setWaiting(e.Key, "waiting for "+blocker)
		if !sleep.For(ctx, retryDelay) {
			return nil
		}
	}
	return fmt.Errorf("nothing was installed: %s had not ended after %s", blocker, drainTimeout)
}

// updateYielding records whether an installation still has to wait, and describes the work that it
// waits for, or returns "". Before a reboot, that work waits in turn for all other commands to end.
// To avoid a deadlock it does not count a yielding installation, and is woken here to count again.
func (r *Runner) updateYielding(k journal.Key) (blocker string) {
	// An association's run that rebooted the host is not in r.running until it resumes. Only its
	// saved progress shows that it is unfinished.
	resuming, _ := fs.Glob(r.dir.FS(), localPrefix+"*.restart") //nolint:errcheck // the pattern is valid
	r.mu.Lock()
	defer r.mu.Unlock()

	blocker = r.blockerOfLocked(k)
	if blocker == "" && len(resuming) > 0 {
		blocker = "an association"
	}

	q := r.known[k]
	q.yielding = blocker != ""
	r.known[k] = q
	if r.exclusiveWake != nil {
		signal(r.exclusiveWake)
	}
	return blocker
}

// blockerOfLocked describes running work that the installation owner must wait for. It returns "" if
// there is none, or if owner is not an installation.
func (r *Runner) blockerOfLocked(owner journal.Key) string {
	if r.known[owner].claim != claimOwns {
		return ""
	}
	for k, q := range r.known {
		if q.claim == claimYields && r.hasStartedLocked(k) {
			return "command " + string(k.Command)
		}
	}
	for k := range r.running {
		if k.Attempt == localAttempt { // a run that the host started by itself
			return "an association"
		}
	}
	return ""
}

// countYieldingLocked returns the number of installations that cannot begin before other running work ends.
func (r *Runner) countYieldingLocked() (n int) {
	for k := range r.running {
		if r.known[k].yielding && r.blockerOfLocked(k) != "" {
			n++
		}
	}
	return n
}

// setWaiting sets the text that Pending reports for a command; "" clears it.
func (r *Runner) setWaiting(k journal.Key, why string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if q, ok := r.known[k]; ok {
		q.waiting = why
		r.known[k] = q
	}
}

// Pending reports whether a command has no result yet, and what it is waiting for, if anything.
func (r *Runner) Pending(command fleet.CommandID) (waiting string, pending bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for k, q := range r.known {
		if k.Command == command {
			return q.waiting, true
		}
	}
	return "", false
}

// Running reports whether a command or a local run has not ended, even if it has yet to resume after a reboot.
func (r *Runner) Running(id fleet.CommandID) bool {
	if _, pending := r.Pending(id); pending {
		return true
	}

	// A run enters r.running before it removes that file.
	resuming := r.exists(restartName(localKey(id)))
	r.mu.Lock()
	defer r.mu.Unlock()
	return resuming || r.running[localKey(id)] != nil
}
