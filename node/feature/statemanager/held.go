package statemanager

import (
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// Held returns the revision of each association that this host ran last.
func (k *Reconciler) Held() (all []rpc.HeldVersion) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for name, r := range k.records {
		if last := r.last(); last != nil {
			a := k.list.Find(name)
			settled := a != nil && a.Schedule.Expression == fleet.ScheduleOnce && r.lastOf(a.Revision) != nil
			all = append(all, rpc.HeldVersion{Name: name, Version: last.Version, Revision: last.Revision, Settled: settled})
		}
	}
	return all
}
