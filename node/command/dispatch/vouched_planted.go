//go:build planted_unsignedresult

package dispatch

import (
	"fleet/node/fleet"
	"fleet/node/trust/ticket"
)

// Mutation test: results are accepted without verifying the host's signature.
func vouched(*ticket.SignedResult, fleet.PublicKey) error { return nil }
