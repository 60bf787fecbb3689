package statemanager

// A service can crash after a host has reported that a rollout succeeded. So for a while, the host keeps
// looking at the services that the change started, and fails the change after all if one has crashed.
//
// It also looks whenever the leader asks for its drains, which the leader does before another member of
// the cluster leaves service. A crash then holds the cluster back, so that a rollout with hooks fails
// before it breaks another member.

import (
	"context"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/lib/textlist"
	"fleet/node/system/pkgtool"
	"fleet/node/system/service"
)

const (
	crashesCountFor = time.Hour // how long after a change a crash is blamed on it, as in patching
	crashPoll       = 15 * time.Second
)

// WatchServices lets the Reconciler ask systemd for crashes. Call it before Run, if the agent owns its machine.
func (rec *Reconciler) WatchServices() {
	tools := new(pkgtool.Tools)
	if tools.Find("systemctl") == "" {
		return
	}
	rec.crashedServices = service.Client(tools.Query).CrashedAfter
}

// followCrashes checks the recent changes until ctx is done.
func (rec *Reconciler) followCrashes(ctx context.Context) {
	for rec.crashedServices != nil && sleep.For(ctx, crashPoll) {
		rec.failCrashedChanges(ctx)
	}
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

// changesOnTrial returns, by association, the recent rollouts that have succeeded on this host. Once
// another run has followed, its result describes the host instead.
func (rec *Reconciler) changesOnTrial() map[string]run {
	rec.mu.Lock()
	defer rec.mu.Unlock()

	changes := map[string]run{}
	for name, r := range rec.records {
		last := r.last()
		if last != nil && last.Rollout && last.succeeded() && rec.host.Now().Sub(last.endTime()) < crashesCountFor {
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
	if !rec.crashHoldsCluster(name, change) {
		return
	}
	if err := rec.storeDrain(name, drainNote{Failure: reason}); err != nil {
		rec.log.Warn("failed to record association run", "association", name, "err", err)
	}
}

// crashHoldsCluster reports whether a change has hooks, and is not active yet. For an active revision,
// a hold would also keep out the release that fixes the crash.
func (rec *Reconciler) crashHoldsCluster(name string, change run) bool {
	rec.mu.Lock()
	defer rec.mu.Unlock()

	assigned := rec.list.Find(name)
	active := assigned != nil && assigned.Revision == change.Revision
	return rec.records[name].PassedHooks != nil && !active
}
