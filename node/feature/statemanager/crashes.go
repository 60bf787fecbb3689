package statemanager

// A service can crash after a host has reported success, while the rollout continues on other hosts.
// Before each member of a cluster leaves service, the leader asks the others for their drains. A host
// then looks at the services that its change started, and fails the change after all if one has crashed.
// That holds the cluster back, so the rollout fails before it breaks another member.

import (
	"context"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/textlist"
	"fleet/node/system/pkgtool"
	"fleet/node/system/service"
)

// crashesCountFor limits how long after a change a crash is blamed on it, as in patching.
const crashesCountFor = time.Hour

// WatchServices lets the Reconciler ask systemd for crashes. Call it before Run, if the agent owns its machine.
func (rec *Reconciler) WatchServices() {
	tools := new(pkgtool.Tools)
	if tools.Find("systemctl") == "" {
		return
	}
	rec.crashedServices = service.Client(tools.Query).CrashedAfter
}

// failCrashedChanges records a failure for each change on trial whose service has crashed.
func (rec *Reconciler) failCrashedChanges(ctx context.Context) {
	if rec.crashedServices == nil {
		return
	}

	for name, change := range rec.changesOnTrial() {
		now := rec.host.Now()
		crashed, err := rec.crashedServices(ctx, now.Sub(time.Unix(0, change.Started.Nanos())), now.Sub(change.endTime()))
		if err != nil {
			rec.log.Debug("cannot check the services of a change", "association", name, "err", err)
		} else if len(crashed) > 0 {
			rec.failChange(ctx, name, change, textlist.Abbreviate(crashed)+" failed after the change")
		}
	}
}

// changesOnTrial returns, by association, the recent rollouts with hooks that have succeeded on this
// host, and whose revision is not active. Scheduled runs look after an active one.
func (rec *Reconciler) changesOnTrial() map[string]run {
	rec.mu.Lock()
	defer rec.mu.Unlock()

	changes := map[string]run{}
	for name, r := range rec.records {
		last := r.last()
		if last == nil || !last.Rollout || last.isOpen() || last.Status == fleet.SyncFailed || r.PassedHooks == nil {
			continue
		}

		assigned := rec.list.Find(name)
		active := assigned != nil && assigned.Revision == last.Revision
		if !active && rec.host.Now().Sub(last.endTime()) < crashesCountFor {
			changes[name] = *last
		}
	}
	return changes
}

// failChange turns a change that had succeeded into a failed one, unless another run has followed it.
func (rec *Reconciler) failChange(ctx context.Context, name string, change run, reason string) {
	if _, ok := rec.acquire(ctx, name); !ok {
		return
	}
	defer rec.release(name)
	if rec.changesOnTrial()[name].CommandId != change.CommandId {
		return
	}

	rec.finish(name, change, fleet.SyncFailed, reason)
	if err := rec.storeDrain(name, drain{Failure: reason}); err != nil {
		rec.log.Warn("failed to record association run", "association", name, "err", err)
	}
}
