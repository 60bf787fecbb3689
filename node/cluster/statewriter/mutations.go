package statewriter

// This file has the leader's handlers for requests that change the replicated state. body is the
// request as the operator sent it, and proof is their signature. Both go into the log unchanged, as
// an entry.Authority, so that each voter can verify them again when it applies the entry (Apply).
// That is why some handlers parse a request only to reject an invalid one early.

import (
	"context"
	"encoding/json"
	"fmt"

	"fleet/node/command/ssmview"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/node/spec/policy"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
)

// mutations maps each signed operation to its handler.
var mutations = map[string]func(c *Control, ctx context.Context, body, proof []byte) ([]byte, error){
	ops.CreateActivation.Name:       (*Control).createActivation,
	ops.DeleteActivation.Name:       (*Control).deleteActivation,
	ops.AddTagsToResource.Name:      (*Control).addTags,
	ops.RemoveTagsFromResource.Name: (*Control).removeTags,
	ops.SendCommand.Name:            (*Control).sendCommand,
	ops.CancelCommand.Name:          (*Control).cancelCommand,

	ops.DeregisterManagedInstance.Name: (*Control).removeNode,
	ops.RenameNode.Name:                (*Control).renameNode,
	ops.CreateOperator.Name:            (*Control).createOperator,
	ops.DeleteOperator.Name:            (*Control).deleteOperator,
	ops.PutOperator.Name:               (*Control).putOperator,
	ops.PutTarget.Name:                 (*Control).putTarget,
	ops.ScheduleBackup.Name:            (*Control).scheduleBackup,
	ops.DeleteTarget.Name:              (*Control).deleteTarget,
	ops.RotateGossipKey.Name:           (*Control).rotateGossipKey,
	ops.RotateSecretKey.Name:           (*Control).rotateSecretKey,
	ops.ResumeAutomation.Name:          (*Control).resumeAutomation,
	ops.SilenceWarning.Name:            (*Control).silenceWarning,
	ops.SignalExecution.Name:           (*Control).signalExecution,
	ops.CreateLease.Name:               (*Control).createLease,
	ops.RevokeLease.Name:               (*Control).revokeLease,
	ops.ApplyChange.Name:               (*Control).applyChange,
}

// newAuthority timestamps a request. The proposer chooses all nondeterministic values and stores
// them in the entry.
func (c *Control) newAuthority(body, proof []byte) entry.Authority {
	return entry.Authority{Stamp: c.cfg.Now().UnixNano(), Request: body, Proof: proof}
}

// newAuthorityWithID is like newAuthority, but also generates an ID for the new object.
func (c *Control) newAuthorityWithID(body, proof []byte) entry.Authority {
	a := c.newAuthority(body, proof)
	a.ID = fleet.RandomID()
	return a
}

// proposeAs proposes an authority entry and returns its result as a T.
func proposeAs[T any](ctx context.Context, c *Control, body entry.Body) (T, error) {
	value, err := c.propose(ctx, body)
	answer, ok := value.(T)
	if err == nil && !ok {
		err = fmt.Errorf("apply returned %T, want %T", value, answer)
	}
	return answer, err
}

// createActivation creates an activation, with which new hosts can join the fleet. If it sets
// Replaces, the new host takes the place of an existing one.
func (c *Control) createActivation(ctx context.Context, body, proof []byte) ([]byte, error) {
	req, err := entry.ParseCreateActivation(body)
	if err != nil {
		return nil, err
	}
	if err := c.requireLevelIf(ctx, entry.RoleLevel, entry.NeedsRoleLevel, body); err != nil {
		return nil, err
	}

	// Labels can give a host access to secrets, so check all that the new host will have.
	labels := entry.Labels(req.Tags)
	if old := c.cfg.FSM.Store().Node(fleet.NodeID(req.Replaces)); old != nil {
		labels = old.Labels // a replacement inherits them, and cannot have others
	}
	if err := c.authorizeLabels(proof, labels, policy.Grants.CheckNewHosts); err != nil {
		return nil, err
	}

	// A quorum member cannot be replaced. The lock keeps the host from becoming one before the commit.
	unlockQuorum, err := c.refuseMember(ctx, fleet.NodeID(req.Replaces))
	if err != nil {
		return nil, err
	}
	defer unlockQuorum()

	activation, err := proposeAs[*fleet.Activation](ctx, c, &entry.CreateActivation{Authority: c.newAuthorityWithID(body, proof)})
	if err != nil {
		return nil, err
	}

	// The answer to a retry can be an activation that has since been revoked.
	result := ssm.CreateActivationResult{ActivationId: string(activation.ID)}
	if store := c.cfg.FSM.Store().Snapshot(); store.Activation(activation.ID) != nil {
		terms := raftfsm.ActivationTermsAt(store.View, activation, activation.Created)
		result.ExpirationDate = ssm.TimeOf(terms.Until)
		result.EndsWith = terms.EndsWith
	}
	return json.Marshal(result)
}

func (c *Control) deleteActivation(ctx context.Context, body, proof []byte) ([]byte, error) {
	if _, err := entry.ParseDeleteActivation(body); err != nil {
		return nil, err
	}
	if _, err := c.propose(ctx, &entry.DeleteActivation{Authority: c.newAuthority(body, proof)}); err != nil {
		return nil, err
	}
	return json.Marshal(ssm.DeleteActivationResult{})
}

func (c *Control) addTags(ctx context.Context, body, proof []byte) ([]byte, error) {
	req, err := entry.ParseAddTags(body)
	if err != nil {
		return nil, err
	}
	if err := c.authorizeLabels(proof, entry.Labels(req.Tags), policy.Grants.CheckLabels); err != nil {
		return nil, err
	}
	if _, err := c.propose(ctx, &entry.AddTags{Authority: c.newAuthority(body, proof)}); err != nil {
		return nil, err
	}
	return json.Marshal(ssm.AddTagsToResourceResult{})
}

func (c *Control) removeTags(ctx context.Context, body, proof []byte) ([]byte, error) {
	if _, err := entry.ParseRemoveTags(body); err != nil {
		return nil, err
	}
	if _, err := c.propose(ctx, &entry.RemoveTags{Authority: c.newAuthority(body, proof)}); err != nil {
		return nil, err
	}
	return json.Marshal(ssm.RemoveTagsFromResourceResult{})
}

func (c *Control) sendCommand(ctx context.Context, body, proof []byte) ([]byte, error) {
	req, err := entry.ParseSendCommand(body)
	if err != nil {
		return nil, err
	}
	if err := c.mayRunSomewhere(req, proof); err != nil {
		return nil, err
	}

	// A retried request has the same nonce in its proof, and must not start a second command.
	earlier, id, err := commandFor(c.cfg.FSM.Store().Snapshot().View, proof)
	if err != nil {
		return nil, err
	}
	if earlier != nil {
		return json.Marshal(ssm.SendCommandResult{Command: ssmview.Command(earlier)})
	}
	if err := c.requireCommandLevels(ctx, body); err != nil {
		return nil, err
	}

	content, version, err := c.documentOf(req)
	if err != nil {
		return nil, err
	}
	doc, err := document.Parse(content)
	if err != nil {
		return nil, fmt.Errorf("document %s: %w", req.DocumentName, err)
	}
	seconds, err := document.ExecutionSeconds(doc, req.Parameters)
	if err != nil {
		return nil, err
	}
	if err := c.checkSecrets(req, doc, proof); err != nil {
		return nil, err
	}
	if err := c.checkQuoting(req, doc, proof); err != nil {
		return nil, err
	}

	e := &entry.SendCommand{
		Authority:        c.newAuthority(body, proof),
		Document:         content,
		Version:          version,
		ExecutionSeconds: uint32(max(seconds, document.MinExecutionSeconds)),
	}
	e.ID = id

	// commandFor misses a command to which a leader of an earlier release gave a random ID.
	if answer, isRetry := c.answerToRetry(e, proof); isRetry {
		return json.Marshal(ssm.SendCommandResult{Command: ssmview.Command(answer.(*fleet.Command))})
	}

	if err := c.checkEligibleTargets(ctx, req, e); err != nil {
		return nil, err
	}
	if err := c.checkPatchSteps(ctx, req, doc, e); err != nil {
		return nil, err
	}

	cmd, err := proposeAs[*fleet.Command](ctx, c, e)
	if err != nil {
		return nil, err
	}
	c.cfg.Logger.Info("command accepted",
		"command", cmd.ID, "document", cmd.DocumentName, "operator", cmd.Operator, "targets", len(cmd.Targets))
	return json.Marshal(ssm.SendCommandResult{Command: ssmview.Command(cmd)})
}

// requireCommandLevels requires the feature levels that a SendCommand request uses.
func (c *Control) requireCommandLevels(ctx context.Context, body []byte) error {
	if err := c.requireLevelIf(ctx, entry.RoleLevel, entry.NeedsRoleLevel, body); err != nil {
		return err
	}
	if err := c.requireLevelIf(ctx, entry.DestinationLevel, entry.NeedsDestinationLevel, body); err != nil {
		return err
	}
	if err := c.requireLevelIf(ctx, entry.PatchRunLevel, entry.NeedsPatchRunLevel, body); err != nil {
		return err
	}
	if err := c.requireLevelIf(ctx, entry.TrustLevel, entry.NamesOnOffline, body); err != nil {
		return err
	}
	return c.requireAccessLevel(ctx, body)
}

func (c *Control) cancelCommand(ctx context.Context, body, proof []byte) ([]byte, error) {
	if _, err := entry.ParseCancelCommand(body); err != nil {
		return nil, err
	}
	cmd, err := proposeAs[*fleet.Command](ctx, c, &entry.CancelCommand{Authority: c.newAuthority(body, proof)})
	if err != nil {
		return nil, err
	}
	c.cfg.Logger.Info("command cancelled", "command", cmd.ID, "cancelling", cmd.Count(fleet.CancelPending, fleet.CancelInProgress))
	return json.Marshal(ssm.CancelCommandResult{})
}

// Enrol commits a join request through the leader. It validates what it can before proposing;
// Apply validates everything again.
func (c *Control) Enrol(ctx context.Context, request []byte) (*fleet.Node, error) {
	return routeForHost[fleet.Node](ctx, c, opEnrol, request)
}

// enrol is the leader's side of Enrol.
func (c *Control) enrol(ctx context.Context, request []byte) ([]byte, error) {
	p, _, err := identity.ParseJoinRequest(request)
	if err != nil {
		return nil, err
	}
	body := &entry.Enrol{Stamp: c.cfg.Now().UnixNano(), Request: request}

	// A retry gets the existing row; only actual changes are written to the log.
	row := c.cfg.FSM.Store().NodeByKey(p.Key)
	if row != nil && row.Address == p.Address {
		// Nothing is proposed, so only this dry run verifies the request.
		if a := c.cfg.FSM.Try(body); a.Err != nil {
			return nil, a.Err
		}
		return wire.Marshal(row)
	}

	activation := c.cfg.FSM.Store().Activation(p.Activation)
	isNewHost := row == nil && activation != nil // the proposal reports an unknown activation
	switch {
	case isNewHost && activation.Replaces != "":
		// The old host may have become a quorum member since the activation was created.
		unlockQuorum, err := c.refuseMember(ctx, activation.Replaces)
		if err != nil {
			return nil, err
		}
		defer unlockQuorum()
	case isNewHost && p.Name == "" && activation.DefaultName == "":
		// The name would default to the ID, so make the host supply a better one.
		return nil, fleet.CodeErrorf(fleet.Invalid, fleet.CodeNoNodeName,
			"the host has no name, and activation %s has no default name", activation.ID).
			WithHint("specify one with --node-name NAME")
	}

	node, err := proposeAs[*fleet.Node](ctx, c, body)
	if err != nil {
		return nil, err
	}
	if node.Replaces != "" {
		c.cfg.Logger.Info("node replaced", "node", node.Replaces, "name", node.Name, "by", node.ID)
	}
	return wire.Marshal(node)
}

// ChangeAddress commits a host's signed address change.
func (c *Control) ChangeAddress(ctx context.Context, change []byte) (*fleet.Node, error) {
	return routeForHost[fleet.Node](ctx, c, opChangeAddress, change)
}

func (c *Control) changeAddress(ctx context.Context, change []byte) ([]byte, error) {
	p, err := identity.ParseAddressChange(change)
	if err != nil {
		return nil, err
	}

	// An unchanged address needs no log entry.
	row := c.cfg.FSM.Store().Node(p.Node)
	if row != nil && row.Address == p.Address && p.Verify(row.Key) == nil {
		return wire.Marshal(row)
	}

	node, err := proposeAs[*fleet.Node](ctx, c, &entry.Address{Stamp: c.cfg.Now().UnixNano(), Request: change})
	if err != nil {
		return nil, err
	}
	return wire.Marshal(node)
}

// routeForHost sends a request that a host signed to the leader, and decodes
// the row in the response.
func routeForHost[Row any](ctx context.Context, c *Control, operation string, request []byte) (*Row, error) {
	b, err := c.route(ctx, operation, request, nil)
	if err != nil {
		return nil, err
	}
	row := new(Row)
	if err := wire.Unmarshal(b, row); err != nil {
		return nil, fmt.Errorf("response from the leader: %w", err)
	}
	return row, nil
}
