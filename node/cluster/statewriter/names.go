package statewriter

import (
	"context"
	"encoding/json"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

func (w *Writer) renameNode(ctx context.Context, body, proof []byte) ([]byte, error) {
	if _, err := entry.ParseRenameNode(body); err != nil {
		return nil, err
	}
	if _, err := w.propose(ctx, &entry.RenameNode{Authority: w.newAuthority(body, proof)}); err != nil {
		return nil, err
	}
	return json.Marshal(fleet.RenameNodeResult{})
}
