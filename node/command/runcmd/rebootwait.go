package runcmd

// A rollout waits until the host's own run of the same association has ended. If that run requests
// a reboot, it waits in turn for all other commands, and no new one starts meanwhile. To avoid that
// deadlock, a reboot does not wait for the rollouts that are waiting for it.

import "fleet/node/command/journal"

// setAwaitedAssociation records whose earlier run a rollout is waiting for; "" clears it.
func (r *Runner) setAwaitedAssociation(k journal.Key, name string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if q, ok := r.known[k]; ok {
		q.awaitedAssociation = name
		r.known[k] = q
	}
	if r.exclusiveWake != nil {
		signal(r.exclusiveWake) // the reboot must count again
	}
}

// markRebooting records that an association's local run has requested a reboot, until unmark is called.
func (r *Runner) markRebooting(association string) (unmark func()) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.rebooting == nil {
		r.rebooting = map[string]bool{}
	}
	r.rebooting[association] = true
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.rebooting, association)
	}
}

// countBehindRebootLocked returns the number of rollouts that cannot start before a requested reboot.
func (r *Runner) countBehindRebootLocked() (n int) {
	for k := range r.running {
		if name := r.known[k].awaitedAssociation; name != "" && r.rebooting[name] {
			n++
		}
	}
	return n
}
