package statewriter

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
func (c *Control) applyChange(ctx context.Context, body, proof []byte) ([]byte, error) {
	var req fleet.ApplyChangeRequest
	if err := wire.StrictJSON(body, &req); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "cannot parse the request: %v", err)
	}
	if err := c.requireLevel(ctx, entry.ChangeLevel); err != nil {
		return nil, err
	}

	change := &entry.ChangeV1{Parts: req.Parts, Basis: req.Basis, Source: sourceOf(ctx), Claimed: clientaddr.From(ctx)}
	whole := entry.NewChange(c.cfg.Now().UnixNano(), change)
	if err := c.checkLeaderClock(whole); err != nil {
		return nil, err
	}
	if err := c.checkChange(ctx, change, whole, proof); err != nil {
		return nil, err
	}

	if err := c.proposeFragments(ctx, whole); err != nil {
		return nil, err
	}
	return json.Marshal(struct{}{})
}

// checkChange returns the reason to reject a change, if any. proof is that of the whole request,
// and has been verified.
func (c *Control) checkChange(ctx context.Context, change *entry.ChangeV1, whole *entry.Change, proof []byte) error {
	// checkParts verifies no signatures, and its errors reveal what the named signer may read.
	sender, err := identity.ParseProof(proof)
	if err != nil {
		return err
	}
	signer, err := change.FirstProof()
	if err != nil {
		return err
	}
	if signer.Operator != sender.Operator || signer.Key != sender.Key {
		return fleet.Errorf(fleet.Unauthenticated, "the change and its parts have different signers")
	}

	_, rejection := c.dryRun(ctx, whole)
	if e, ok := errors.AsType[*fleet.Error](rejection); ok && e.Code == fleet.CodeChangeOutdated {
		return rejection // any other error could be a result of this one
	}
	if isRetry := c.cfg.FSM.Store().Nonce(signer.Key, signer.Nonce) != nil; isRetry {
		return rejection
	}

	// These errors explain more than those of Apply.
	if err := c.checkParts(ctx, change.Parts); err != nil {
		return err
	}
	return rejection
}

// checkParts validates each part against a copy of the state that includes the parts before it.
func (c *Control) checkParts(ctx context.Context, parts []fleet.ChangePart) error {
	draft := c.newDraft()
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
func (c *Control) draftPart(ctx context.Context, part fleet.ChangePart) error {
	if part.Operation != "" {
		return c.draftLabels(ctx, part)
	}

	t, err := definition.ByName(part.Type)
	if err != nil {
		return err
	}
	sent := fleet.SignedDefine{Request: part.Request, Contents: part.Contents}
	_, err = c.defineSigned(ctx, t, sent, part.Proof)
	return err
}

func (c *Control) draftLabels(ctx context.Context, part fleet.ChangePart) error {
	err := c.authenticate(part.Operation, part.Request, part.Proof)
	if err != nil {
		return err
	}

	switch part.Operation {
	case ops.AddTagsToResource.Name:
		_, err = c.addTags(ctx, part.Request, part.Proof)
	case ops.RemoveTagsFromResource.Name:
		_, err = c.removeTags(ctx, part.Request, part.Proof)
	default:
		err = fleet.Errorf(fleet.Invalid, "the operation %.64q cannot be part of a change", part.Operation)
	}
	return err
}

// proposeFragments commits a change. The state collects the fragments of only one at a time.
func (c *Control) proposeFragments(ctx context.Context, whole *entry.Change) error {
	select {
	case c.changing <- struct{}{}:
		defer func() { <-c.changing }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	for _, fragment := range whole.Fragments() {
		answer, err := c.Propose(ctx, fragment)
		if err != nil {
			return err
		}
		if answer.Err != nil {
			return answer.Err
		}
	}
	return nil
}
