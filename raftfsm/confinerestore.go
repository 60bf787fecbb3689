package raftfsm

// The limits of roles, applied to the requests in a snapshot.

import (
	"bytes"
	"fmt"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// A confinedRequest is a stored request whose limits Restore checks once it has all rows.
type confinedRequest struct {
	by        *fleet.Operator
	operation string
	row       *state.Request
}

// confineLater notes a request for checkConfined, unless this replica has applied it.
func (r *restorer) confineLater(by *fleet.Operator, operation string, row *state.Request) {
	known := r.old.Request(row.Kind, row.Object)
	if known == nil || known.Stamp != row.Stamp || !bytes.Equal(known.Proof, row.Proof) {
		r.confined = append(r.confined, confinedRequest{by, operation, row})
	}
}

// checkConfined checks the labels in a snapshot, and then the stored requests against
// the labels that each host can be proved to have had.
func (r *restorer) checkConfined() error {
	var known *state.Store
	if r.old.Features() >= entry.RoleLevel {
		known = r.old
	}
	proofs := newLabelProofs(r.step.View, known)
	if err := r.checkLabels(proofs); err != nil {
		return err
	}
	trust := r.step.Trust()
	sameVoters := r.old.Trust() != nil && bytes.Equal(r.old.Trust().Raw(), trust.Raw())
	past := func(id fleet.NodeID) *policy.Host {
		return &policy.Host{Name: string(id), Voter: sameVoters && trust.HasVoter(id), Had: func(key, value string) bool {
			return proofs.of(id)[state.Label{Key: key, Value: value}]
		}}
	}
	for _, stored := range r.confined {
		c := confine(r.step.View, stored.by, stored.row.Stamp)
		c.past = past
		err := c.check(stored.operation, stored.row.Request)
		if cmd := r.step.Command(fleet.CommandID(stored.row.Object)); err == nil && cmd != nil && stored.row.Kind == entry.KindSendCommand && stored.by.Limited() {
			err = checked(entry.ParseSendCommand, stored.row.Request, func(req *entry.SendCommandV1) error { return c.storedCommand(cmd, req) })
		}
		if err != nil {
			return fmt.Errorf("%s %s: %w", stored.row.Kind, stored.row.Object, err)
		}
	}
	return nil
}

// storedCommand checks a command in a snapshot. A parameter that has not changed since
// then must have the version that the command used.
func (c *confinement) storedCommand(cmd *fleet.Command, req *entry.SendCommandV1) error {
	r, err := c.command(req)
	if err != nil {
		return err
	}
	permitted := c.may.Hosts(r)
	for _, id := range cmd.Targets {
		if !permitted(*c.past(id)) {
			return c.onHost(r, id)
		}
	}
	for _, u := range req.Uses {
		d := c.Definition(u.Type, u.Name)
		if u.Type != entry.ParameterType || d == nil || d.Newest().Stamp >= c.stamp {
			continue
		}
		if v := d.Version(u.Version); v == nil || v.Content != u.Digest() {
			return fmt.Errorf("parameter %s never had the value that the command carries", u.Name)
		}
	}
	return nil
}
