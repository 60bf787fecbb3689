package statewriter

// Apply recognizes a repeated request only until its proof expires. The start of a command's ID
// is therefore derived from the nonce, which finds the command for as long as it is stored. The
// rest is random, so that nobody can give a new command the ID of a deleted one.

import (
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

const derivedPrefix = len("01234567-89ab-")

// commandFor returns the command that the operator has already sent with the nonce of a proof, or
// else the ID for a new one.
func commandFor(v state.View, proof []byte) (earlier *fleet.Command, id string, _ error) {
	p, err := identity.ParseProof(proof)
	if err != nil {
		return nil, "", err
	}

	prefix := fleet.DerivedID(string(p.Operator), string(p.Nonce[:]))[:derivedPrefix]
	for _, row := range v.RequestsBelow(entry.KindSendCommand, prefix) {
		first, err := identity.ParseProof(row.Proof)
		if err != nil {
			return nil, "", err
		}
		if first.Operator != p.Operator || first.Nonce != p.Nonce {
			continue
		}

		earlier = v.Command(fleet.CommandID(row.Object))
		if earlier == nil || first.Body != p.Body {
			return nil, "", fleet.CodeErrorf(fleet.Conflict, fleet.CodeNonceReused,
				"the nonce of this request was used for another request")
		}
		return earlier, "", nil
	}
	return nil, prefix + fleet.RandomID()[derivedPrefix:], nil
}
