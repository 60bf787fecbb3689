package statewriter

// A change is a transaction of several requests, called parts, each of which stores definitions or
// edits a host's labels. Every part has its own proof, which is the operator's signature on it. The
// request that carries the parts has a proof too.
//
// The leader validates a change in two ways before it commits it. A dry run shows whether the state
// machine (Apply) would accept it. Then each part goes through its ordinary request handler on a
// draft, which is a private copy of the state.

import (
	"context"
	"encoding/json"
	"errors"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/clientaddr"
	"fleet/node/lib/wire"
	"fleet/node/spec/definition"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

// applyChange commits several requests as one transaction; see raftfsm/change.go.
func (w *Writer) applyChange(ctx context.Context, body, proof []byte) ([]byte, error) {
	var req fleet.ApplyChangeRequest
	if err := wire.StrictJSON(body, &req); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "cannot parse the request: %v", err)
	}

	change := &entry.ChangeV1{Parts: req.Parts, Basis: req.Basis, Source: sourceOf(ctx), Claimed: clientaddr.From(ctx)}
	whole := entry.NewChange(w.cfg.Now().UnixNano(), change)
	if err := w.checkLeaderClock(whole); err != nil {
		return nil, err
	}
	if err := checkSameSigner(change, proof); err != nil {
		return nil, err
	}
	if _, isRetry := w.answerToRetry(whole, change.Parts[0].Proof); isRetry {
		return json.Marshal(struct{}{})
	}

	if err := w.checkChange(ctx, change, whole); err != nil {
		return nil, err
	}
	if err := w.proposeFragments(ctx, whole); err != nil {
		return nil, err
	}
	return json.Marshal(struct{}{})
}

// checkSameSigner requires that a change has parts, and that they name its sender. proof is that of
// the whole request, and has been verified.
//
// The errors of checkParts reveal objects that the parts' signer may read, but it verifies no
// signatures. The sender could otherwise pose as another operator.
func checkSameSigner(change *entry.ChangeV1, proof []byte) error {
	sender, err := identity.ParseProof(proof)
	if err != nil {
		return err
	}
	signer, err := change.FirstProof() // it ensures that all parts name the same signer
	if err != nil {
		return err
	}
	if signer.Operator != sender.Operator || signer.Key != sender.Key {
		return fleet.Errorf(fleet.Unauthenticated, "the change and its parts have different signers")
	}
	return nil
}

// checkChange returns the reason to reject a new change, if any.
func (w *Writer) checkChange(ctx context.Context, change *entry.ChangeV1, whole *entry.Change) error {
	_, dryRunErr := w.dryRun(ctx, whole)

	// If the state has changed since the client planned the change, the client must plan it again.
	// Errors in single parts could be mere consequences, so they are not reported.
	if e, ok := errors.AsType[*fleet.Error](dryRunErr); ok && e.Code == fleet.CodeChangeOutdated {
		return dryRunErr
	}

	// Run the handlers even if the dry run failed, because their errors are more helpful.
	if err := w.checkParts(ctx, change.Parts); err != nil {
		return err
	}
	return dryRunErr
}

// checkParts validates each part against a copy of the state that includes the parts before it.
func (w *Writer) checkParts(ctx context.Context, parts []fleet.ChangePart) error {
	draft := w.newDraft()
	for _, part := range parts {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err := draft.draftPart(ctx, part); err != nil {
			return err
		}
	}
	return nil
}

// draftPart runs the handler that a part would have on its own. c must have a draft state.
func (w *Writer) draftPart(ctx context.Context, part fleet.ChangePart) error {
	if editsLabels := part.Operation != ""; editsLabels {
		return w.draftLabels(ctx, part)
	}

	t, err := definition.ByName(part.Type)
	if err != nil {
		return err
	}
	sent := fleet.SignedDefine{Request: part.Request, Contents: part.Contents}
	_, err = w.defineSigned(ctx, t, sent, part.Proof)
	return err
}

func (w *Writer) draftLabels(ctx context.Context, part fleet.ChangePart) error {
	err := w.authenticate(part.Operation, part.Request, part.Proof)
	if err != nil {
		return err
	}

	switch part.Operation {
	case ops.AddTagsToResource.Name:
		_, err = w.addTags(ctx, part.Request, part.Proof)
	case ops.RemoveTagsFromResource.Name:
		_, err = w.removeTags(ctx, part.Request, part.Proof)
	default:
		err = fleet.Errorf(fleet.Invalid, "the operation %.64q cannot be part of a change", part.Operation)
	}
	return err
}

// proposeFragments commits a change as one or more fragments, each of which fits in a log entry. The
// state collects the fragments of only one change at a time, so w.changing serves as a lock.
func (w *Writer) proposeFragments(ctx context.Context, whole *entry.Change) error {
	select {
	case w.changing <- struct{}{}:
		defer func() { <-w.changing }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	for _, fragment := range whole.Fragments() {
		answer, err := w.Propose(ctx, fragment)
		if err != nil {
			return err
		}
		if answer.Err != nil {
			return answer.Err
		}
	}
	return nil
}
