package statewriter

import (
	"context"
	"encoding/json"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

func (w *Writer) putTarget(ctx context.Context, body, proof []byte) ([]byte, error) {
	if _, err := entry.ParsePutTarget(body); err != nil {
		return nil, err
	}
	t, err := proposeAs[*fleet.SavedTarget](ctx, w, &entry.PutTarget{Authority: w.newAuthority(body, proof)})
	if err != nil {
		return nil, err
	}
	return json.Marshal(fleet.ViewOf(t))
}

func (w *Writer) deleteTarget(ctx context.Context, body, proof []byte) ([]byte, error) {
	if _, err := entry.ParseDeleteTarget(body); err != nil {
		return nil, err
	}
	if _, err := w.propose(ctx, &entry.DeleteTarget{Authority: w.newAuthority(body, proof)}); err != nil {
		return nil, err
	}
	return json.Marshal(fleet.DeleteTargetResult{})
}
