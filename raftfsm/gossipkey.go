package raftfsm

// Hosts encrypt gossip with a shared key. They do not all learn of a change at once, so a rotation
// takes three log entries. Hosts encrypt with the first key in the list, and decrypt with any:
//
//	GossipKeyMade      [old, new]   Spreading
//	GossipKeyUsed      [new, old]   Retiring
//	GossipKeyDropped   [new]
//
// Each step increases the list's Version. Each new key gets the next number N.

import (
	"fmt"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// rotateOperation is the operation name in the proof of a gossip key rotation.
const rotateOperation = "RotateGossipKey"

// applyGossipKey applies one step of a gossip key rotation.
func applyGossipKey(s *step, e *entry.GossipKey) (any, error) {
	s.setTime(e.Stamp)

	// Only a step that an operator requested has a proof.
	if len(e.Proof) > 0 {
		retry, err := s.useRotationProof(e)
		if err != nil {
			return nil, err
		}
		if retry {
			return s.GossipKeys(), nil
		}
	}

	have := s.GossipKeys()
	if e.Version != have.Version {
		return nil, fleet.Errorf(fleet.Conflict,
			"the rotation step is for gossip key version %d, but the current version is %d", e.Version, have.Version)
	}

	next := &state.GossipKeys{Version: have.Version + 1, Stepped: s.stamp, Index: have.Index}
	switch {
	case e.Step == entry.GossipKeyMade && len(have.Keys) == 1:
		made := state.GossipKey{N: have.Keys[0].N + 1, Key: e.Key, Made: s.stamp}
		next.Keys = []state.GossipKey{have.Keys[0], made}
		next.Index = s.index
	case e.Step == entry.GossipKeyMade:
		return nil, fleet.Errorf(fleet.Conflict, "a gossip key rotation is already in progress").
			WithHint("check its progress with: fleet gossip-key status")
	case e.Step == entry.GossipKeyUsed && have.Spreading():
		next.Keys = []state.GossipKey{have.Keys[1], have.Keys[0]}
	case e.Step == entry.GossipKeyDropped && have.Retiring():
		next.Keys = have.Keys[:1:1]
	default:
		return nil, fleet.Errorf(fleet.Conflict, "rotation step %d is not valid at gossip key version %d", e.Step, have.Version)
	}

	s.PutGossipKeys(next)
	return next, nil
}

// useRotationProof authorizes an operator's request for a rotation and records its nonce. It
// reports whether the request was already applied.
func (s *step) useRotationProof(e *entry.GossipKey) (retry bool, _ error) {
	if _, err := entry.ParseRotateGossipKey(e.Request); err != nil {
		return false, err
	}
	p, op, err := Authorize(s.View, rotateOperation, s.stamp, e.Request, e.Proof)
	if err != nil {
		return false, err
	}

	// A known nonce is harmless only if the client is repeating the same request.
	if used := s.Nonce(p.Key, p.Nonce); used != nil {
		if used.Kind != entry.KindGossipKey || used.Body != p.Body {
			return false, fleet.CodeErrorf(fleet.Conflict, fleet.CodeNonceReused,
				"the nonce of this request was used for another request")
		}
		return true, nil
	}
	if s.NonceCount(p.Key) >= MaxNonces {
		return false, fleet.Errorf(fleet.Throttled, "operator %q made more than %d requests", p.Operator, MaxNonces).
			WithHint("wait a few minutes")
	}

	s.by = op
	s.PutNonce(&state.Nonce{Key: p.Key, Nonce: p.Nonce, NotAfter: p.NotAfter, Kind: entry.KindGossipKey, Body: p.Body})
	return false, nil
}

// loadGossipKeys checks only the format of the keys. They are unsigned, as in the log, and
// grant no permissions. checkWhole prevents rollback.
func (r *restorer) loadGossipKeys(row *state.GossipKeys) error {
	if r.genesis == nil {
		return errNoGenesis
	}

	// The first version comes from the fleet's genesis record, so a snapshot has a row only for a later one.
	const genesisVersion = 1
	if r.step.GossipKeys().Version > genesisVersion {
		return errDuplicateRow
	}

	validCount := len(row.Keys) == 1 || len(row.Keys) == 2
	fromFuture := row.Stepped > r.step.LastStamp()
	if row.Version <= genesisVersion || !validCount || fromFuture {
		return fmt.Errorf("the gossip keys are malformed")
	}
	for _, k := range row.Keys {
		if len(k.Key) != entry.GossipKeySize || k.N == 0 {
			return fmt.Errorf("gossip key %d is malformed", k.N)
		}
	}
	if len(row.Keys) == 2 && !row.Spreading() && !row.Retiring() {
		return fmt.Errorf("two gossip keys have the number %d", row.Keys[0].N)
	}

	r.step.PutGossipKeys(row)
	return nil
}
