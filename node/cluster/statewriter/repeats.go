package statewriter

// This file recognizes retries. Each request comes with a proof, the operator's signature, and a retry
// has the same nonce in its proof. The state machine recognizes a nonce until the proof expires.
//
// A client that retries SendCommand must not start a second command, even if it comes later than that.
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

// answerToRetry returns the original answer if an entry only repeats signed requests that were applied.
// proof is that of its first request.
//
// A retry needs none of the leader's checks, and may no longer pass them. In return, the caller must not
// propose it: the record of its nonce can expire on the way, and Apply would then take it for new.
func (w *Writer) answerToRetry(body entry.Body, proof []byte) (answer any, isRetry bool) {
	// Most requests are new, and this saves their dry run. A known nonce proves nothing, because its
	// record may have expired or belong to another request.
	p, err := identity.ParseProof(proof)
	if err != nil || w.cfg.FSM.Store().Nonce(p.Key, p.Nonce) == nil {
		return nil, false
	}

	a := w.cfg.FSM.Try(body)
	return a.Value, a.Retry
}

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
