//go:build !planted_nodedupe

package raftfsm

import (
	"fleet/node/identity"
	"fleet/raftfsm/state"
)

// usedBy returns the record of a proof's earlier use, or nil if it is unused.
func (s *step) usedBy(p *identity.SignedProof) *state.Nonce { return s.Nonce(p.Key, p.Nonce) }
