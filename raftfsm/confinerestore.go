package raftfsm

// This file enforces role limits on the requests in a snapshot.
//
// A role can "confine" an operator, for example to hosts with the label env=test. Apply checks that
// for each log entry. A replica that restores a snapshot has skipped those entries, and the snapshot
// may come from a compromised voter, so the checks are repeated on the signed requests that it stores.
//
// Labels may have changed since a request was made, and their exact history is not stored. A host
// therefore counts as having had each label for which there is a signed proof; see labels.go.
//
// Below, r.step is the snapshot's state, and r.old is this replica's own, which is trusted.

import (
	"bytes"
	"fmt"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// A confinedRequest is a stored request that Restore checks against the signer's roles after
// loading all rows.
type confinedRequest struct {
	by        *fleet.Operator
	operation string
	row       *state.Request
}

// queuePermissionCheck notes a request for checkConfined, unless this replica has applied it.
func (r *restorer) queuePermissionCheck(by *fleet.Operator, operation string, row *state.Request) {
	known := r.old.Request(row.Kind, row.Object)
	if known == nil || known.Stamp != row.Stamp || !bytes.Equal(known.Proof, row.Proof) {
		r.confined = append(r.confined, confinedRequest{by, operation, row})
	}
}

// checkConfined checks the labels in a snapshot, and then the stored requests against
// the labels that each host can be proved to have had.
func (r *restorer) checkConfined() error {
	// Below entry.Level5, label requests were not stored, so later changes cannot all be proved.
	var known *state.Store
	if r.old.Features() >= entry.Level5 {
		known = r.old
	}

	// proofs determines whether a host had a label. It starts from this replica's labels, so it cannot
	// tell since when. history answers that, from the snapshot's requests alone.
	proofs := newLabelProofs(r.step.View, known)
	history := newLabelProofs(r.step.View, nil)
	if err := r.checkLabels(proofs); err != nil {
		return err
	}

	// If the voters have changed, it is unknown which hosts were voters at the time of a request.
	trust := r.step.Trust()
	sameVoters := r.old.Trust() != nil && bytes.Equal(r.old.Trust().Raw(), trust.Raw())
	for _, stored := range r.confined {
		row := stored.row
		c := newConfinement(r.step.View, stored.by, row.Stamp)
		c.past = func(id fleet.NodeID) *policy.Host {
			return &policy.Host{
				Name:  string(id),
				Voter: sameVoters && trust.HasVoter(id),
				Had:   hadLabel(proofs, history, id, row),
			}
		}

		if err := c.checkStoredRequest(stored.operation, row); err != nil {
			return fmt.Errorf("%s %s: %w", row.Kind, row.Object, err)
		}
	}
	return nil
}

// hadLabel returns a predicate for the labels that a host may have had when a request was applied.
func hadLabel(proofs, history *labelProofs, id fleet.NodeID, request *state.Request) func(key, value string) bool {
	return func(key, value string) bool {
		label := state.Label{Key: key, Value: value}
		if !proofs.of(id).has(label) {
			return false
		}
		// A request must not be permitted by a label that it, or a later request, set.
		return request.Kind != entry.KindAddTags || history.of(id).hadBefore(label, request.Object)
	}
}

// checkStoredRequest checks a request in a snapshot.
func (c *confinement) checkStoredRequest(operation string, row *state.Request) error {
	if err := c.check(operation, row.Request); err != nil {
		return err
	}
	if err := c.checkStoredGrant(row); err != nil {
		return err
	}
	if !c.by.Limited() {
		return nil
	}

	// check leaves commands and cancels to their handlers, which Restore does not run.
	if row.Kind == entry.KindCancelCommand {
		return parseAndCheck(entry.ParseCancelCommand, row.Request, c.checkStoredCancel)
	}
	if cmd := c.Command(fleet.CommandID(row.Object)); cmd != nil && row.Kind == entry.KindSendCommand {
		check := func(req *entry.SendCommandV1) error { return c.checkStoredCommand(cmd, req) }
		return parseAndCheck(entry.ParseSendCommand, row.Request, check)
	}
	return nil
}

// checkStoredCancel checks a cancellation in a snapshot. It skips removed hosts: nothing runs
// on them, and their labels may be older than entry.Level5.
func (c *confinement) checkStoredCancel(req *entry.CancelCommandV1) error {
	cmd := c.Command(fleet.CommandID(req.CommandId))
	if cmd == nil || c.SentBy(cmd, c.by) {
		return nil // checkCancels rejects a missing command
	}
	covered, err := cancelScope(cmd, req)
	if err != nil {
		return err
	}

	coversEnrolledHost := func(index uint32) bool { return covered(index) && c.Node(cmd.Targets[index]) != nil }
	return c.checkCancel(cmd, coversEnrolledHost)
}

// checkStoredCommand checks a command in a snapshot against its sender's roles. If a parameter has
// not changed since the command was sent, the value that the command used must match the
// stored version.
func (c *confinement) checkStoredCommand(cmd *fleet.Command, req *entry.SendCommandV1) error {
	r, err := c.requiredCommandPermission(req)
	if err != nil {
		return err
	}

	permitted := c.may.Hosts(r)
	for _, id := range cmd.Targets {
		if !permitted(*c.past(id)) {
			return c.checkOnHost(r, id) // repeats the check to get its error
		}
	}

	for _, u := range req.Uses {
		d := c.Definition(u.Type, u.Name)
		if u.Type != entry.ParameterType || d == nil {
			continue
		}
		if d.Newest().Stamp >= c.stamp {
			continue // changed since the command was sent, so the version that it used may be gone
		}

		// The version may be missing only if the history is at its limit: moving a label off an old
		// version then deletes that version.
		v := d.Version(u.Version)
		missing := v == nil && len(d.Versions) < entry.KeptVersions
		differs := v != nil && v.Content != u.Digest()
		if missing || differs {
			return fmt.Errorf("parameter %s never had the value that the command carries", u.Name)
		}
	}
	return nil
}
