package statewriter

import (
	"context"
	"crypto/rand"
	"log/slog"
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/spec/definition"
	"fleet/node/trust/ops"
	"fleet/raftfsm/state"
)

// previewable lists the operations besides definitions that Preview accepts. Their handlers
// must have no effect other than through propose.
var previewable = []string{
	ops.AddTagsToResource.Name, ops.RemoveTagsFromResource.Name, ops.DeregisterManagedInstance.Name, ops.RenameNode.Name,
	ops.PutOperator.Name, ops.DeleteOperator.Name, ops.CreateLease.Name, ops.RevokeLease.Name, ops.DeleteActivation.Name,
}

// Preview runs the handlers of changes on a copy of this voter's state, for a principal whom the
// caller has authenticated. If a change is rejected, after has only the earlier ones.
func (w *Writer) Preview(ctx context.Context, by fleet.OperatorName, key fleet.KeyID,
	changes []fleet.ProposedChange) (before, after *state.Store, _ error) {
	draft := w.newDraft()
	after = draft.cfg.FSM.Store() // changes as the handlers run
	before = after.Snapshot()

	throwaway, err := identity.GenerateKey() // a proof needs a signature to be well-formed
	if err != nil {
		return before, after, err
	}

	for _, change := range changes {
		if ctx.Err() != nil {
			return before, after, context.Cause(ctx)
		}

		proof := identity.Proof{
			Fleet:     before.Fleet().ID,
			Operator:  by,
			Key:       key,
			Operation: change.Operation,
			NotAfter:  w.cfg.Now().UnixNano(),
		}
		rand.Read(proof.Nonce[:])
		if err := draft.previewChange(ctx, change, throwaway, proof); err != nil {
			return before, after, err
		}
	}
	return before, after, nil
}

// newDraft returns a Writer whose handlers change only a private copy of the state.
func (w *Writer) newDraft() *Writer {
	draft := &Writer{cfg: w.cfg, membership: make(chan struct{}, 1)}
	draft.cfg.FSM = w.cfg.FSM.Draft()
	draft.cfg.Logger = slog.New(slog.DiscardHandler)
	return draft
}

// previewChange runs the handler of one change. c must have a draft state.
func (w *Writer) previewChange(ctx context.Context, change fleet.ProposedChange, key identity.PrivateKey,
	unsigned identity.Proof) error {
	if t, err := definition.ByOperation(change.Operation); err == nil {
		_, err = w.define(ctx, t, change.Body, identity.SignProof(key, unsigned))
		return err
	}
	if !slices.Contains(previewable, change.Operation) {
		return fleet.Errorf(fleet.Invalid, "the operation %.64q has no preview", change.Operation)
	}

	proof := identity.SignProof(key, unsigned)
	if err := w.authenticate(change.Operation, change.Body, proof); err != nil {
		return err
	}
	mutation := mutations[change.Operation]
	_, err := mutation(w, ctx, change.Body, proof)
	return err
}
