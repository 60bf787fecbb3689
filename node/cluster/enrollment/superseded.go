package enrollment

import (
	"fleet/node/fleet"
	"fleet/node/identity"
)

// Superseded reports whether another machine votes under the identity self, as it does after a
// restore on an empty machine. A recovery has fenced this host, which deleted its quorum key, and
// yet trust lists it as a voter. r may be nil.
func (r *Retired) Superseded(trust *identity.Trust, self fleet.NodeID) bool {
	return r != nil && r.Fenced && trust.HasVoter(self)
}
