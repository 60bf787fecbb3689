//go:build planted_nodedupe

package raftfsm

import (
	"fleet/node/identity"
	"fleet/raftfsm/state"
)

// usedBy deliberately disables replay detection, for mutation testing.
func (s *step) usedBy(*identity.SignedProof) *state.Nonce { return nil }
