package runcmd

import "fleet/node/fleet"

// Limits on the attended commands of a host, which are its sessions. One more is refused at once,
// because its client is waiting.
const (
	maxAttended = 80

	// Beyond sharedAttended, an operator can have only fewAttended, so that none can lock out the others.
	sharedAttended = 64
	fewAttended    = 4
)

// checkSessionLimit fails if an operator cannot open another session on this host.
func (r *Runner) checkSessionLimit(operator fleet.OperatorName) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	all, own := 0, 0
	for _, q := range r.known {
		if !q.attended {
			continue
		}
		all++
		if q.operator == operator {
			own++
		}
	}

	if all < sharedAttended || (all < maxAttended && own < fewAttended) {
		return nil
	}
	return fleet.Errorf(fleet.Throttled, "this host has too many open sessions (%d, of which %d are yours): "+
		"close one, or find it with fleet session ls and end it with fleet session kill", all, own)
}
