//go:build !planted_unsignedresult

package dispatch

import (
	"fleet/node/fleet"
	"fleet/node/trust/ticket"
)

// vouched verifies the host's own signature on a result, since a relay may have modified it.
func vouched(r *ticket.SignedResult, agent fleet.PublicKey) error { return r.Verify(agent) }
