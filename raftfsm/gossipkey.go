package raftfsm

import (
	"fmt"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// rotateOperation is the operation name in the proof of a gossip key rotation.
const rotateOperation = "RotateGossipKey"

// gossipKey applies one step of a gossip key rotation.
func gossipKey(s *step, e *entry.GossipKey) (any, error) {
	s.setTime(e.Stamp)
	recordNonce := func() {}
	if len(e.Proof) > 0 {
		if _, err := entry.ParseRotateGossipKey(e.Request); err != nil {
			return nil, err
		}
		p, op, err := Authorize(s.View, rotateOperation, s.stamp, e.Request, e.Proof)
		if err != nil {
			return nil, err
		}
		if used := s.Nonce(p.Key, p.Nonce); used != nil {
			if used.Kind != entry.KindGossipKey || used.Body != p.Body {
				return nil, fleet.CodeErrorf(fleet.Conflict, fleet.CodeNonceReused, "the nonce of this request was used for another request")
			}
			return s.GossipKeys(), nil // a retry
		}
		if s.NonceCount(p.Key) >= MaxNonces {
			return nil, fleet.Errorf(fleet.Throttled, "operator %q made more than %d requests", p.Operator, MaxNonces).WithHint("wait a few minutes")
		}
		recordNonce = func() {
			s.by = op
			s.PutNonce(&state.Nonce{Key: p.Key, Nonce: p.Nonce, NotAfter: p.NotAfter, Kind: entry.KindGossipKey, Body: p.Body})
		}
	}
	have := s.GossipKeys()
	if e.Version != have.Version {
		return nil, fleet.Errorf(fleet.Conflict, "the rotation step is for gossip key version %d, but the current version is %d", e.Version, have.Version)
	}
	next := &state.GossipKeys{Version: have.Version + 1, Stepped: s.stamp, Index: have.Index}
	switch {
	case e.Step == entry.GossipKeyMade && len(have.Keys) == 1:
		made := state.GossipKey{N: have.Keys[0].N + 1, Key: e.Key, Made: s.stamp}
		next.Keys, next.Index = []state.GossipKey{have.Keys[0], made}, s.index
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
	recordNonce()
	s.PutGossipKeys(next)
	return next, nil
}

// loadGossipKeys checks only the format of the keys. They are unsigned, as in the log, and
// grant no permissions. checkWhole prevents rollback.
func (r *restorer) loadGossipKeys(row *state.GossipKeys) error {
	if r.genesis == nil {
		return errNoGenesis
	}
	if r.step.GossipKeys().Version > 1 {
		return errDuplicateRow
	}
	if row.Version < 2 || len(row.Keys) < 1 || len(row.Keys) > 2 || row.Stepped > r.step.LastStamp() {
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
