package statewriter

// A client that retries SendCommand must not start a second command. Each request comes with a proof,
// the operator's signature, and a retry has the same nonce in its proof. The state machine recognizes
// a nonce only until the proof expires, but a retry can come later than that.
//
// The start of a command's ID is therefore derived from the operator and the nonce. A search for that
// prefix finds the command for as long as it is stored. The rest of the ID is random, so that a client
// cannot give a new command the ID of a deleted one.

import (
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// derivedPrefix is the length of the part of a command's ID that is not random.
const derivedPrefix = len("01234567-89ab-")

// commandFor returns the command that the operator has already sent with the nonce of a proof, or
// else the ID for a new one.
func commandFor(v state.View, proof []byte) (earlier *fleet.Command, id string, _ error) {
	incoming, err := identity.ParseProof(proof)
	if err != nil {
		return nil, "", err
	}

	prefix := fleet.DerivedID(string(incoming.Operator), string(incoming.Nonce[:]))[:derivedPrefix]
	for _, row := range v.RequestsBelow(entry.KindSendCommand, prefix) {
		stored, err := identity.ParseProof(row.Proof)
		if err != nil {
			return nil, "", err
		}
		if stored.Operator != incoming.Operator || stored.Nonce != incoming.Nonce {
			continue // an unrelated command whose ID has the same prefix
		}

		earlier = v.Command(fleet.CommandID(row.Object))
		if earlier == nil || stored.Body != incoming.Body {
			return nil, "", fleet.CodeErrorf(fleet.Conflict, fleet.CodeNonceReused,
				"the nonce of this request was used for another request")
		}
		return earlier, "", nil
	}

	return nil, prefix + fleet.RandomID()[derivedPrefix:], nil
}
