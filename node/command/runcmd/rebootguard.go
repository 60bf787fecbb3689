package runcmd

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"fleet/node/command/journal"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/raftfsm/entry"
)

// A RebootGuard decides whether a step may reboot the host now.
type RebootGuard interface {
	// Check returns why the reboot must wait, or an error if it must not happen.
	// waited is the time since the step asked for it.
	Check(ctx context.Context, command fleet.CommandID, waited time.Duration) (wait string, err error)
	// Abandon is called after the last Check if the host does not reboot.
	Abandon()
}

const guardPause = 3 * time.Second // average; jittered so that voters waiting to reboot do not retry in lockstep

// noRebootDeadline lets a reboot wait indefinitely.
const noRebootDeadline = 0

// awaitReboot waits until the guard permits a reboot and other commands have ended. until is
// the deadline in fleet time, or noRebootDeadline. On success, the caller must call release.
func (r *Runner) awaitReboot(ctx context.Context, k journal.Key, until int64) (release func(), err error) {
	defer r.setWaiting(k, "")

	began := time.Now()
	logged := "" // the last reason that was logged
	for {
		release, why, err := r.tryClearReboot(ctx, k, began)
		if err != nil {
			return nil, err
		}
		if why == "" {
			return release, nil
		}

		now, known := r.cfg.Clock.FleetTime()
		if known && until != noRebootDeadline && now.UnixNano() > until {
			return nil, fmt.Errorf("timed out waiting for %s", why)
		}

		r.setWaiting(k, "the reboot is waiting for "+why)
		if why != logged {
			logged = why
			r.cfg.Logger.Warn("the reboot is waiting", "command", k.Command, "for", why)
		}
		if !sleep.For(ctx, guardPause/2+rand.N(guardPause)) {
			return nil, context.Cause(ctx)
		}
	}
}

// tryClearReboot makes one attempt for awaitReboot. It returns release if the host may reboot now,
// or else why the reboot must wait, or an error if it must not happen.
func (r *Runner) tryClearReboot(ctx context.Context, k journal.Key, began time.Time) (release func(), why string, err error) {
	why, err = r.rebootObstacle(ctx, k, began)
	if err != nil {
		return nil, "", err
	}
	if why != "" {
		return nil, why, nil
	}

	r.setWaiting(k, "the reboot is waiting for other commands")
	release = r.drain(ctx)

	// Check again, since waiting for other commands can take long.
	why, err = r.rebootObstacle(ctx, k, began)
	if why == "" && err == nil {
		return release, "", nil
	}
	release()
	return nil, why, err
}

// drain waits up to drainTimeout for exclusive access. The reboot proceeds without it, and release
// then does nothing.
func (r *Runner) drain(ctx context.Context) (release func()) {
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()

	release, err := r.acquireExclusive(ctx)
	if err != nil {
		return func() {}
	}
	return release
}

// rebootObstacle returns why a reboot must wait, or an error if it must not happen.
func (r *Runner) rebootObstacle(ctx context.Context, k journal.Key, began time.Time) (string, error) {
	// A reboot must not interrupt another command's patch installation. But an installation does not
	// begin while a local run or a command with claimYields is running (owner.go), so those may reboot.
	r.mu.Lock()
	installation := r.ownerLocked()
	installationWaits := k.Attempt == localAttempt || r.known[k].claim == claimYields
	r.mu.Unlock()

	otherInstalls := installation != "" && installation != k.Command
	if otherInstalls && !installationWaits {
		return "", fmt.Errorf("command %s is installing patches", installation)
	}
	if r.cfg.Guard == nil {
		return "", nil
	}
	return r.cfg.Guard.Check(ctx, k.Command, time.Since(began))
}

// rebootDeadline returns the latest fleet time at which a command may reboot the host: the voters stop
// waiting for its result soon afterwards. They do not wait for a run that the host started by itself.
func rebootDeadline(e *journal.Entry, j *job) int64 {
	if j.local != nil {
		return noRebootDeadline
	}

	// A ticket expires after its start deadline (NotAfter), the time allowed for running, and a grace
	// period. This host's start deadline can be earlier than the ticket's.
	runTime := j.ticket.Expires - j.ticket.NotAfter - int64(entry.ExpiryGrace)
	return latestStart(e, j.ticket) + runTime
}
