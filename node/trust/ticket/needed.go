//go:build !planted_onesignature

package ticket

import "fleet/node/identity"

// needed returns how many voters must sign a ticket. ThresholdFor guards against an
// unvalidated Trust, in which k = 0 would accept an unsigned ticket.
func needed(t *identity.Trust) int { return max(t.K, identity.ThresholdFor(len(t.Voters))) }
