package assignments

import (
	"cmp"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// Held returns the revision of each association that this host ran last.
func (k *Keeper) Held() (all []rpc.HeldVersion) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for name, r := range k.records {
		last := r.last()
		if a := k.list.Find(name); a != nil && a.Schedule.Expression == fleet.ScheduleOnce {
			last = cmp.Or(r.lastOf(a.Revision), last) // it does not run again
		}
		if last != nil {
			all = append(all, rpc.HeldVersion{Name: name, Version: last.Version, Revision: last.Revision})
		}
	}
	return all
}
