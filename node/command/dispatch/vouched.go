//go:build !planted_unsignedresult

package dispatch

import (
	"fleet/node/fleet"
	"fleet/node/trust/ticket"
)

// vouched is an error unless the host itself signed a result: who carried it
// here may have changed it.
func vouched(r *ticket.SignedResult, agent fleet.PublicKey) error { return r.Verify(agent) }
