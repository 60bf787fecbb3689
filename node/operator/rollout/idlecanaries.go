package rollout

import (
	"slices"

	"fleet/node/fleet"
)

// NextCanary returns another canary from rest, after all of the idle ones have skipped every step.
// Only a host with another operating system can do more, so it returns nil if there is none.
func NextCanary(idle, rest []Host) (*Host, error) {
	untried := slices.DeleteFunc(slices.Clone(rest), func(h Host) bool {
		return slices.ContainsFunc(idle, func(canary Host) bool { return canary.platform == h.platform })
	})
	if len(untried) == 0 {
		return nil, nil
	}

	i := slices.IndexFunc(untried, func(h Host) bool { return h.Online })
	if i < 0 {
		return nil, fleet.Errorf(fleet.Conflict, "the canaries skipped every step, and no host with another operating system is online").
			WithHint("wait for a specific host with --canary NAME")
	}
	return &untried[i], nil
}
