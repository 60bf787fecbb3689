//go:build planted_onesignature

package ticket

import "fleet/node/identity"

// Mutation test: one signature is enough, so a single compromised voter has root on every host.
func needed(*identity.Trust) int { return 1 }
