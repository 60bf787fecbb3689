package runcmd

import (
	"context"
	"fmt"
	"slices"
	"time"

	"fleet/node/command/journal"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/lib/wire"
	"fleet/node/spec/definition"
)

// A patch installation owns its host until it has a result, across reboots. Patch commands,
// associations and the commands of windows and runbooks wait for it. Sessions and other
// commands of operators do not, so that they can repair a host whose installation hangs.

// A claim specifies whether a command owns the host (a patch installation), waits for the
// owner, or ignores it.
type claim uint8

const (
	claimNone claim = iota
	claimYields
	claimOwns
)

// claimOf classifies a command. One that does not parse is rejected elsewhere.
func (r *Runner) claimOf(id fleet.CommandID, content, parameters []byte) claim {
	var values wire.StringMap
	var steps []document.Step
	if doc, err := r.documents.parse(content); err == nil && doc.MayRun(definition.PatchAction, definition.PatchActionV2, definition.PatchActionV3) &&
		(len(parameters) == 0 || wire.Unmarshal(parameters, &values) == nil) {
		steps, _ = definition.PatchSteps(doc, values) //nolint:errcheck // the step reports it
	}
	switch {
	case slices.ContainsFunc(steps, func(s document.Step) bool { return s.Inputs["operation"] == fleet.PatchInstall }):
		return claimOwns
	case len(steps) > 0 || fleet.IsDerivedID(string(id)):
		return claimYields
	}
	return claimNone
}

// ownerLocked returns the command that owns the host, or "".
func (r *Runner) ownerLocked() fleet.CommandID {
	for k, q := range r.known {
		if q.claim == claimOwns && (q.runs || r.running[k] != nil) {
			return k.Command
		}
	}
	return ""
}

// awaitUnattended makes a patch installation wait for unattended work that was already running
// when it started.
func (r *Runner) awaitUnattended(ctx context.Context, k journal.Key) error {
	defer r.setWaiting(k, "")
	for deadline := time.Now().Add(drainTimeout); ; {
		other := r.yieldsTo(k)
		if other == "" {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("nothing was installed: %s was still running after %s", other, drainTimeout)
		}
		if r.setWaiting(k, "waiting for "+other); !sleep.For(ctx, retryDelay) {
			return nil // the first step reports the stop
		}
	}
}

func (r *Runner) yieldsTo(owner journal.Key) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	for k := range r.running {
		switch {
		case r.known[owner].claim != claimOwns:
		case k.Attempt == localAttempt:
			return "an association"
		case r.known[k].claim == claimYields:
			return "command " + string(k.Command)
		}
	}
	return ""
}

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
