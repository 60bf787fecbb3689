package statemanager

import (
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// Held returns the revision of each association that this host ran last.
func (rec *Reconciler) Held() (all []rpc.HeldVersion) {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	for name, r := range rec.records {
		if last := r.last(); last != nil {
			a := rec.list.Find(name)
			settled := a != nil && a.Schedule.Expression == fleet.ScheduleOnce && r.lastOf(a.Revision) != nil
			all = append(all, rpc.HeldVersion{Name: name, Version: last.Version, Revision: last.Revision, Settled: settled})
		}
	}
	return all
}
