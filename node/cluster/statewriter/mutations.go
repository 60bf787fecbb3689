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
var mutations = map[string]func(c *Writer, ctx context.Context, body, proof []byte) ([]byte, error){
	ops.CreateActivation.Name:       (*Writer).createActivation,
	ops.DeleteActivation.Name:       (*Writer).deleteActivation,
	ops.AddTagsToResource.Name:      (*Writer).addTags,
	ops.RemoveTagsFromResource.Name: (*Writer).removeTags,
	ops.SendCommand.Name:            (*Writer).sendCommand,
	ops.CancelCommand.Name:          (*Writer).cancelCommand,

	ops.DeregisterManagedInstance.Name: (*Writer).removeNode,
	ops.RenameNode.Name:                (*Writer).renameNode,
	ops.CreateOperator.Name:            (*Writer).createOperator,
	ops.DeleteOperator.Name:            (*Writer).deleteOperator,
	ops.PutOperator.Name:               (*Writer).putOperator,
	ops.PutTarget.Name:                 (*Writer).putTarget,
	ops.ScheduleBackup.Name:            (*Writer).scheduleBackup,
	ops.DeleteTarget.Name:              (*Writer).deleteTarget,
	ops.RotateGossipKey.Name:           (*Writer).rotateGossipKey,
	ops.RotateSecretKey.Name:           (*Writer).rotateSecretKey,
	ops.ResumeAutomation.Name:          (*Writer).resumeAutomation,
	ops.SilenceWarning.Name:            (*Writer).silenceWarning,
	ops.SignalExecution.Name:           (*Writer).signalExecution,
	ops.CreateLease.Name:               (*Writer).createLease,
	ops.RevokeLease.Name:               (*Writer).revokeLease,
	ops.ApplyChange.Name:               (*Writer).applyChange,
}

// newAuthority timestamps a request. The proposer chooses all nondeterministic values and stores
// them in the entry.
func (w *Writer) newAuthority(body, proof []byte) entry.Authority {
	return entry.Authority{Stamp: w.cfg.Now().UnixNano(), Request: body, Proof: proof}
}

// newAuthorityWithID is like newAuthority, but also generates an ID for the new object.
func (w *Writer) newAuthorityWithID(body, proof []byte) entry.Authority {
	a := w.newAuthority(body, proof)
	a.ID = fleet.RandomID()
	return a
}

// proposeAs proposes an authority entry and returns its result as a T.
func proposeAs[T any](ctx context.Context, c *Writer, body entry.Body) (T, error) {
	value, err := c.propose(ctx, body)
	answer, ok := value.(T)
	if err == nil && !ok {
		err = fmt.Errorf("apply returned %T, want %T", value, answer)
	}
	return answer, err
}

// createActivation creates an activation, with which new hosts can join the fleet. If it sets
// Replaces, the new host takes the place of an existing one.
func (w *Writer) createActivation(ctx context.Context, body, proof []byte) ([]byte, error) {
	req, err := entry.ParseCreateActivation(body)
	if err != nil {
		return nil, err
	}

	// Labels can give a host access to secrets, so check all that the new host will have.
	labels := entry.Labels(req.Tags)
	if old := w.cfg.FSM.Store().Node(fleet.NodeID(req.Replaces)); old != nil {
		labels = old.Labels // a replacement inherits them, and cannot have others
	}
	if err := w.authorizeLabels(proof, labels, policy.Grants.CheckNewHosts); err != nil {
		return nil, err
	}

	// A quorum member cannot be replaced. The lock keeps the host from becoming one before the commit.
	unlockQuorum, err := w.refuseMember(ctx, fleet.NodeID(req.Replaces))
	if err != nil {
		return nil, err
	}
	defer unlockQuorum()

	activation, err := proposeAs[*fleet.Activation](ctx, w, &entry.CreateActivation{Authority: w.newAuthorityWithID(body, proof)})
	if err != nil {
		return nil, err
	}

	// The answer to a retry can be an activation that has since been revoked.
	result := ssm.CreateActivationResult{ActivationId: string(activation.ID)}
	if store := w.cfg.FSM.Store().Snapshot(); store.Activation(activation.ID) != nil {
		terms := raftfsm.ActivationTermsAt(store.View, activation, activation.Created)
		result.ExpirationDate = ssm.TimeOf(terms.Until)
		result.EndsWith = terms.EndsWith
	}
	return json.Marshal(result)
}

func (w *Writer) deleteActivation(ctx context.Context, body, proof []byte) ([]byte, error) {
	if _, err := entry.ParseDeleteActivation(body); err != nil {
		return nil, err
	}
	if _, err := w.propose(ctx, &entry.DeleteActivation{Authority: w.newAuthority(body, proof)}); err != nil {
		return nil, err
	}
	return json.Marshal(ssm.DeleteActivationResult{})
}

func (w *Writer) addTags(ctx context.Context, body, proof []byte) ([]byte, error) {
	req, err := entry.ParseAddTags(body)
	if err != nil {
		return nil, err
	}
	if err := w.authorizeLabels(proof, entry.Labels(req.Tags), policy.Grants.CheckLabels); err != nil {
		return nil, err
	}
	if _, err := w.propose(ctx, &entry.AddTags{Authority: w.newAuthority(body, proof)}); err != nil {
		return nil, err
	}
	return json.Marshal(ssm.AddTagsToResourceResult{})
}

func (w *Writer) removeTags(ctx context.Context, body, proof []byte) ([]byte, error) {
	if _, err := entry.ParseRemoveTags(body); err != nil {
		return nil, err
	}
	if _, err := w.propose(ctx, &entry.RemoveTags{Authority: w.newAuthority(body, proof)}); err != nil {
		return nil, err
	}
	return json.Marshal(ssm.RemoveTagsFromResourceResult{})
}

func (w *Writer) sendCommand(ctx context.Context, body, proof []byte) ([]byte, error) {
	req, err := entry.ParseSendCommand(body)
	if err != nil {
		return nil, err
	}
	if err := w.mayRunSomewhere(req, proof); err != nil {
		return nil, err
	}

	// A retried request has the same nonce in its proof, and must not start a second command.
	earlier, id, err := commandFor(w.cfg.FSM.Store().Snapshot().View, proof)
	if err != nil {
		return nil, err
	}
	if earlier != nil {
		return json.Marshal(ssm.SendCommandResult{Command: ssmview.Command(earlier)})
	}

	content, version, err := w.documentOf(req)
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
	if err := w.checkSecrets(req, doc, proof); err != nil {
		return nil, err
	}
	if err := w.checkQuoting(req, doc, proof); err != nil {
		return nil, err
	}

	e := &entry.SendCommand{
		Authority:        w.newAuthority(body, proof),
		Document:         content,
		Version:          version,
		ExecutionSeconds: uint32(max(seconds, document.MinExecutionSeconds)),
	}
	e.ID = id

	// commandFor misses a command to which a leader of an earlier release gave a random ID.
	if answer, isRetry := w.answerToRetry(e, proof); isRetry {
		return json.Marshal(ssm.SendCommandResult{Command: ssmview.Command(answer.(*fleet.Command))})
	}

	if err := w.checkEligibleTargets(ctx, req, e); err != nil {
		return nil, err
	}
	if err := w.checkPatchSteps(ctx, req, doc, e); err != nil {
		return nil, err
	}

	cmd, err := proposeAs[*fleet.Command](ctx, w, e)
	if err != nil {
		return nil, err
	}
	w.cfg.Logger.Info("command accepted",
		"command", cmd.ID, "document", cmd.DocumentName, "operator", cmd.Operator, "targets", len(cmd.Targets))
	return json.Marshal(ssm.SendCommandResult{Command: ssmview.Command(cmd)})
}

func (w *Writer) cancelCommand(ctx context.Context, body, proof []byte) ([]byte, error) {
	if _, err := entry.ParseCancelCommand(body); err != nil {
		return nil, err
	}
	cmd, err := proposeAs[*fleet.Command](ctx, w, &entry.CancelCommand{Authority: w.newAuthority(body, proof)})
	if err != nil {
		return nil, err
	}
	w.cfg.Logger.Info("command cancelled", "command", cmd.ID, "cancelling", cmd.Count(fleet.CancelPending, fleet.CancelInProgress))
	return json.Marshal(ssm.CancelCommandResult{})
}

// Enrol commits a join request through the leader. It validates what it can before proposing;
// Apply validates everything again.
func (w *Writer) Enrol(ctx context.Context, request []byte) (*fleet.Node, error) {
	return routeForHost[fleet.Node](ctx, w, opEnrol, request)
}

// enrol is the leader's side of Enrol.
func (w *Writer) enrol(ctx context.Context, request []byte) ([]byte, error) {
	p, _, err := identity.ParseJoinRequest(request)
	if err != nil {
		return nil, err
	}
	body := &entry.Enrol{Stamp: w.cfg.Now().UnixNano(), Request: request}

	// A retry gets the existing row; only actual changes are written to the log.
	row := w.cfg.FSM.Store().NodeByKey(p.Key)
	if row != nil && row.Address == p.Address {
		// Nothing is proposed, so only this dry run verifies the request.
		if a := w.cfg.FSM.Try(body); a.Err != nil {
			return nil, a.Err
		}
		return wire.Marshal(row)
	}

	activation := w.cfg.FSM.Store().Activation(p.Activation)
	isNewHost := row == nil && activation != nil // the proposal reports an unknown activation
	switch {
	case isNewHost && activation.Replaces != "":
		// The old host may have become a quorum member since the activation was created.
		unlockQuorum, err := w.refuseMember(ctx, activation.Replaces)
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

	node, err := proposeAs[*fleet.Node](ctx, w, body)
	if err != nil {
		return nil, err
	}
	if node.Replaces != "" {
		w.cfg.Logger.Info("node replaced", "node", node.Replaces, "name", node.Name, "by", node.ID)
	}
	return wire.Marshal(node)
}

// ChangeAddress commits a host's signed address change.
func (w *Writer) ChangeAddress(ctx context.Context, change []byte) (*fleet.Node, error) {
	return routeForHost[fleet.Node](ctx, w, opChangeAddress, change)
}

func (w *Writer) changeAddress(ctx context.Context, change []byte) ([]byte, error) {
	p, err := identity.ParseAddressChange(change)
	if err != nil {
		return nil, err
	}

	// An unchanged address needs no log entry.
	row := w.cfg.FSM.Store().Node(p.Node)
	if row != nil && row.Address == p.Address && p.Verify(row.Key) == nil {
		return wire.Marshal(row)
	}

	node, err := proposeAs[*fleet.Node](ctx, w, &entry.Address{Stamp: w.cfg.Now().UnixNano(), Request: change})
	if err != nil {
		return nil, err
	}
	return wire.Marshal(node)
}

// routeForHost sends a request that a host signed to the leader, and decodes
// the row in the response.
func routeForHost[Row any](ctx context.Context, c *Writer, operation string, request []byte) (*Row, error) {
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
