package statewriter

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"time"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// GossipKeyAge is the age at which the leader rotates the gossip key.
const GossipKeyAge = 30 * 24 * time.Hour

// rotateGossipKey starts a rotation, which the leader then completes automatically. Generating
// the key here is safe: it grants no permissions, and every member knows it anyway.
func (w *Writer) rotateGossipKey(ctx context.Context, body, proof []byte) ([]byte, error) {
	if _, err := entry.ParseRotateGossipKey(body); err != nil {
		return nil, err
	}

	key := make([]byte, entry.GossipKeySize)
	rand.Read(key)
	keys, err := proposeAs[*state.GossipKeys](ctx, w, &entry.GossipKey{
		Stamp:   w.cfg.Now().UnixNano(),
		Step:    entry.GossipKeyMade,
		Version: w.cfg.FSM.Store().GossipKeys().Version,
		Key:     key,
		Request: body,
		Proof:   proof,
	})
	if err != nil {
		return nil, err
	}
	return json.Marshal(fleet.RotateGossipKeyResult{Number: int(keys.Newest().N)})
}
