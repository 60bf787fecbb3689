package assignments

import "fleet/node/peer/rpc"

// Held returns the revision of each association that this host ran last.
func (k *Keeper) Held() (all []rpc.HeldVersion) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for name, r := range k.records {
		if last := r.last(); last != nil {
			all = append(all, rpc.HeldVersion{Name: name, Version: last.Version, Revision: last.Revision})
		}
	}
	return all
}
