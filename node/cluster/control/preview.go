package control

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
func (c *Control) Preview(ctx context.Context, by fleet.OperatorName, key fleet.KeyID, changes []fleet.ProposedChange) (before, after *state.Store, _ error) {
	draft := &Control{cfg: c.cfg, membership: make(chan struct{}, 1)}
	draft.cfg.FSM, draft.cfg.Logger = c.cfg.FSM.Draft(), slog.New(slog.DiscardHandler)
	before, after = draft.cfg.FSM.Store().Snapshot(), draft.cfg.FSM.Store()
	throwaway, err := identity.GenerateKey() // a proof needs a signature to be well-formed
	for i := 0; err == nil && i < len(changes); i++ {
		change := &changes[i]
		p := identity.Proof{Fleet: before.Fleet().ID, Operator: by, Key: key, Operation: change.Operation, NotAfter: c.cfg.Now().UnixNano()}
		rand.Read(p.Nonce[:])
		switch t, other := definition.ByOperation(change.Operation); {
		case ctx.Err() != nil:
			err = context.Cause(ctx)
		case other == nil:
			_, err = draft.define(ctx, t, change.Body, identity.SignProof(throwaway, p))
		case !slices.Contains(previewable, change.Operation):
			err = fleet.Errorf(fleet.Invalid, "the operation %.64q has no preview", change.Operation)
		default:
			proof := identity.SignProof(throwaway, p)
			if err = draft.authenticate(change.Operation, change.Body, proof); err == nil {
				_, err = mutations[change.Operation](draft, ctx, change.Body, proof)
			}
		}
	}
	return before, after, err
}
