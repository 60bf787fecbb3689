package statemanager

// The voters try out a changed association by sending it to the hosts as a command, which is called a
// rollout. The runner executes it like any other command. This file keeps it from overlapping with the
// association's scheduled runs, and adds its result to their history.

import (
	"context"

	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/node/trust/ticket"
)

// Rollout implements runcmd.Config.Rollout. It waits until no other run of the association is open.
// The returned observer records the command as a run, and then releases the association. It is nil
// if values do not mark the command as a rollout, or if ctx ends first.
func (rec *Reconciler) Rollout(ctx context.Context, t *ticket.Ticket, values []string, parameters map[string][]string) *runcmd.Observer {
	mark, ok := association.MarkOf(values)
	if !ok {
		return nil
	}

	waited, ok := rec.acquire(ctx, mark.Name)
	if !ok {
		return nil
	}
	if waited { // the voters may have withdrawn the command in the meantime
		if reason := rec.fetchWithdrawalReason(ctx, t.Command); reason != "" {
			rec.release(mark.Name)
			return &runcmd.Observer{Skip: runcmd.Outcome{State: fleet.Cancelled, Reason: "not started: " + reason}}
		}
	}

	// A fleet that was restored from a backup may roll out a job that this host has already run.
	if rec.ranBeforeRestore(t, mark, parameters) {
		rec.release(mark.Name)
		return &runcmd.Observer{Skip: runcmd.Outcome{State: fleet.Success, Reason: "the host ran this job before the restore"}}
	}

	r := run{
		AssociationRun: fleet.AssociationRun{
			CommandId: t.Command,
			Rollout:   true,
			Version:   mark.Version,
			Started:   fleet.InstantOf(rec.host.Now().UnixNano()),
		},
		Revision: mark.Revision,
		Sent:     t.Created,
		Epoch:    t.Epoch,
		Boot:     rec.boot,
	}
	if err := rec.begin(mark.Name, r); err != nil {
		rec.log.Warn("failed to record association run", "association", mark.Name, "err", err)
	}

	out := newOutput(parameters)
	observer := out.observer(func(o runcmd.Outcome) {
		r.Groups = rec.rolloutFingerprint(mark.Name)
		rec.storeOutcome(mark.Name, r, o, out)
		rec.release(mark.Name)
	})
	observer.Hooks = rec.hooksFor(mark.Name, r, parameters, out)
	observer.Turn = runTurn{rec, mark.Name, r}
	return &observer
}

// acquire reserves an association for a rollout until release is called. waited reports that
// another run had to end first, and ok is false if ctx ended.
func (rec *Reconciler) acquire(ctx context.Context, name string) (waited, ok bool) {
	for {
		rec.mu.Lock()
		other := rec.busy[name]
		if other == nil {
			const local = false
			rec.busy[name] = newActivity(local)
		}
		rec.mu.Unlock()
		if other == nil {
			return waited, true
		}

		select {
		case <-other.ended:
			waited = true
		case <-ctx.Done():
			return true, false
		}
	}
}
