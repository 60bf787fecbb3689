package raftfsm

// Authorize checks that a principal has an operation at all. This file checks the limits
// of roles, leases and owners against the content of a request. Apply and Restore run
// the same checks.

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// confinement checks the requests of one principal at one time.
type confinement struct {
	state.View
	by    *fleet.Operator
	may   *policy.Permissions
	stamp int64

	// past is nil in Apply. In Restore it returns what a host may have been at stamp.
	past func(fleet.NodeID) *policy.Host
}

func confine(v state.View, by *fleet.Operator, stamp int64) *confinement {
	return &confinement{View: v, by: by, may: policy.Of(by), stamp: stamp}
}

// check accepts a request that is within the principal's limits. An operation that is
// not listed here requires a permission without limits.
func (c *confinement) check(operation string, request []byte) error {
	switch {
	case strings.HasPrefix(operation, entry.DefineOperation):
		return checked(entry.ParseDefine, request, func(req *entry.DefineV1) error { return c.define(operation, req) })
	case operation == entry.KindScheduleBackup.Operation():
		return checked(entry.ParseScheduleBackup, request, c.scheduleBackup)
	case !c.by.Limited():
		return nil
	}
	switch operation {
	case policy.SendCommand, policy.CancelCommand: // see commandTargets and cancel
		return nil
	case policy.AddTags:
		return checked(entry.ParseAddTags, request, func(req *entry.AddTagsToResourceV1) error {
			return c.relabel(operation, req.ResourceId, slices.Sorted(maps.Keys(entry.Labels(req.Tags))))
		})
	case policy.RemoveTags:
		return checked(entry.ParseRemoveTags, request, func(req *entry.RemoveTagsFromResourceV1) error {
			return c.relabel(operation, req.ResourceId, req.TagKeys)
		})
	case entry.KindRenameNode.Operation():
		return checked(entry.ParseRenameNode, request, c.rename)
	case entry.KindRemoveNode.Operation():
		return checked(entry.ParseRemoveNode, request, func(req *entry.DeregisterManagedInstanceV1) error {
			return c.onHost(policy.Request{Operation: operation}, fleet.NodeID(req.InstanceId))
		})
	case entry.KindCreateActivation.Operation():
		return checked(entry.ParseCreateActivation, request, c.createActivation)
	case entry.KindDeleteActivation.Operation():
		return checked(entry.ParseDeleteActivation, request, c.deleteActivation)
	case entry.KindPutTarget.Operation():
		return checked(entry.ParsePutTarget, request, func(req *entry.PutTargetV1) error {
			return c.may.Check(policy.Request{Operation: operation, Name: req.Name})
		})
	case entry.KindDeleteTarget.Operation():
		return checked(entry.ParseDeleteTarget, request, func(req *entry.DeleteTargetV1) error {
			return c.may.Check(policy.Request{Operation: operation, Name: req.Name})
		})
	case entry.KindRevokeLease.Operation(): // see revokeLease
		return nil
	}
	return c.may.Check(policy.Request{Operation: operation})
}

func checked[Req any](parse func([]byte) (*Req, error), request []byte, check func(*Req) error) error {
	req, err := parse(request)
	if err != nil {
		return err
	}
	return check(req)
}

// host returns a host for a decision. One that the principal cannot read is named by its
// ID, and one that does not exist has no labels, so that a denial reveals neither.
func (c *confinement) host(id fleet.NodeID) *policy.Host {
	find := c.Host
	if c.past != nil {
		find = c.past
	}
	h := find(id)
	if h == nil {
		h = &policy.Host{Name: string(id)}
	} else if !c.may.Allows(policy.Request{Operation: policy.ReadHosts, Host: h}) {
		h.Name = string(id)
	}
	return h
}

func (c *confinement) onHost(r policy.Request, id fleet.NodeID) error {
	r.Host = c.host(id)
	return c.may.Check(r)
}

func (c *confinement) relabel(operation, id string, keys []string) error {
	if err := c.onHost(policy.Request{Operation: operation}, fleet.NodeID(id)); err != nil || c.may.Has(policy.ChangeAccessLabels) {
		return err
	}
	reserved := c.AccessKeys(c.stamp)
	if i := slices.IndexFunc(keys, func(key string) bool { return reserved[key] }); i >= 0 {
		return c.may.ReservedLabel(keys[i])
	}
	return nil
}

func (c *confinement) rename(req *entry.RenameNodeV1) error {
	operation, id := entry.KindRenameNode.Operation(), fleet.NodeID(req.InstanceId)
	if err := c.onHost(policy.Request{Operation: operation}, id); err != nil || c.past != nil {
		return err
	}
	return c.takeName(operation, id, req.Name)
}

// takeName rejects a name of a host outside the principal's scope. Two hosts can share
// a name, so the host would receive the commands meant for the other.
func (c *confinement) takeName(operation string, id fleet.NodeID, name string) error {
	for _, n := range c.Nodes() {
		if n.ID != id && (strings.EqualFold(n.Name, name) || string(n.ID) == name) && c.onHost(policy.Request{Operation: operation}, n.ID) != nil {
			return policy.Denied("operator %q may not name a host %s: a host outside their roles has that name", c.by.Name, name)
		}
	}
	return nil
}

func (c *confinement) createActivation(req *entry.CreateActivationV1) error {
	labels := entry.Labels(req.Tags)
	if id := fleet.NodeID(req.Replaces); id != "" {
		for _, kind := range []entry.Kind{entry.KindCreateActivation, entry.KindRemoveNode} {
			if err := c.onHost(policy.Request{Operation: kind.Operation()}, id); err != nil {
				return err
			}
		}
		if c.past != nil {
			return nil // the labels that the host had then are unknown
		}
		labels = c.host(id).Labels
	}
	reserved := c.AccessKeys(c.stamp)
	return c.may.NewHost(labels, func(key string) bool { return reserved[key] })
}

func (c *confinement) deleteActivation(req *entry.DeleteActivationV1) error {
	r := policy.Request{Operation: entry.KindDeleteActivation.Operation(), Host: &policy.Host{Name: "activation " + req.ActivationId}}
	if a := c.Activation(fleet.ActivationID(req.ActivationId)); a != nil {
		if r.Host.Labels = a.Labels; a.Replaces != "" {
			r.Host.Labels = c.host(a.Replaces).Labels
		}
	}
	return c.may.Check(r)
}

func (c *confinement) define(operation string, req *entry.DefineV1) error {
	for _, item := range req.Items {
		if c.by.Limited() {
			if err := c.may.Check(policy.Request{Operation: operation, Name: item.Name}); err != nil {
				return err
			}
		}
		standing := operation == entry.DefineOperation+fleet.GrantType && item.SHA256 != ""
		if name := item.Attributes[fleet.OwnerAttribute]; standing || name != "" {
			if _, err := c.owner(name); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *confinement) scheduleBackup(req *entry.ScheduleBackupV1) error {
	if req.Remove {
		return nil
	}
	owner, err := c.owner(req.Owner)
	if err != nil {
		return err
	}
	return mayBackUp(owner)
}

// owner returns the owner of a standing object: the named service account, or the signer.
func (c *confinement) owner(name string) (*fleet.Operator, error) {
	switch {
	case name != "":
		return checkOwner(c.View, c.by, name, c.stamp)
	case c.by.Parent != "":
		return nil, fleet.CodeErrorf(fleet.Denied, "AccessDeniedException", "lease %q cannot own an object that outlives it", c.by.Name).
			WithHint("name a service account with --owner")
	}
	return c.by, nil
}

// command returns what a command asks for, after checking the parameters that it carries.
func (c *confinement) command(req *entry.SendCommandV1) (policy.Request, error) {
	r := req.Permission()
	anywhere := r
	anywhere.Partial = true
	if err := c.may.Check(anywhere); err != nil {
		return r, err
	}
	for _, u := range req.Uses {
		if u.Type == entry.ParameterType {
			if err := c.may.Check(policy.Request{Operation: policy.ReadParameters, Name: u.Name}); err != nil {
				return r, err
			}
		}
	}
	for _, carried := range req.Parameters[policy.CarriedParameters] {
		reference, value, _ := strings.Cut(carried, "\n")
		if !slices.ContainsFunc(req.Uses, func(u entry.UseV1) bool { return isValueOf(&u, reference, value) }) {
			return r, policy.Denied("operator %q may not replace the stored value of parameter %.140q", c.by.Name, reference)
		}
	}
	return r, nil
}

// isValueOf reports whether a carried value is that of a use, which checkUses compares
// with the stored parameter. A name without a path can be written with a leading slash.
func isValueOf(u *entry.UseV1, reference, value string) bool {
	name, selector := fleet.CutSelector(reference)
	return u.Type == entry.ParameterType && strings.TrimPrefix(name, "/") == strings.TrimPrefix(u.Name, "/") && selector == u.Selector &&
		(fleet.Sum([]byte(value)) == u.Digest() || value == fmt.Sprintf("%s%s:%d}}", policy.SecretMark, u.Name, u.Version))
}

// commandTargets resolves the targets of a command. Named hosts must be permitted;
// selectors select only among the permitted hosts.
func (c *confinement) commandTargets(req *entry.SendCommandV1) ([]fleet.NodeID, error) {
	r, err := c.command(req)
	if err != nil {
		return nil, err
	}
	named := slices.Clone(req.InstanceIds)
	for _, selector := range req.Targets {
		if selector.Key == "InstanceIds" && !slices.Contains(selector.Values, "*") {
			named = append(named, selector.Values...)
		}
	}
	permitted := c.may.Hosts(r)
	for _, id := range named {
		if !permitted(*c.host(fleet.NodeID(id))) {
			return nil, c.onHost(r, fleet.NodeID(id))
		}
	}
	selected, err := c.Resolve(req.InstanceIds, req.Targets)
	if err != nil {
		return nil, err
	}
	targets := slices.DeleteFunc(slices.Clone(selected), func(id fleet.NodeID) bool { return !permitted(*c.Host(id)) })
	if len(targets) > 0 {
		return targets, nil
	}
	readable := c.may.Hosts(policy.Request{Operation: policy.ReadHosts})
	if i := slices.IndexFunc(selected, func(id fleet.NodeID) bool { return readable(*c.Host(id)) }); i >= 0 {
		return nil, c.onHost(r, selected[i])
	}
	return nil, nil
}

// cancel accepts the cancellation of the covered targets of another operator's command.
func (c *confinement) cancel(cmd *fleet.Command, covered func(index uint32) bool) error {
	r := policy.Request{Operation: policy.CancelCommand, Account: policy.Account(cmd.RunAs), Document: cmd.DocumentName}
	permitted := c.may.Hosts(r)
	for i, id := range cmd.Targets {
		if covered(uint32(i)) && !permitted(*c.host(id)) {
			return c.onHost(r, id)
		}
	}
	return nil
}

// stillMayEnrol checks an activation of a role holder or lease again when a host joins,
// so that it does not outlast their permissions.
func (s *step) stillMayEnrol(a *fleet.Activation, n *fleet.Node) error {
	if s.Features() < entry.RoleLevel {
		return nil
	}
	operation, row := entry.KindCreateActivation.Operation(), s.Request(entry.KindCreateActivation, string(a.ID))
	p, err := identity.ParseProof(row.Proof)
	if err != nil {
		return err
	}
	if then, err := s.PrincipalAt(p.Operator, p.Key, row.Stamp); err != nil || !then.Limited() && then.Parent == "" {
		return err
	}
	by, err := s.Principal(p.Operator, p.Key)
	if err != nil || by.Over(s.stamp) || !policy.Of(by).Has(operation) {
		return fleet.CodeErrorf(fleet.Denied, "InvalidActivation", "activation %s was created by %q, who no longer has that permission", a.ID, a.Operator).
			WithHint("create another with: fleet activation create")
	}
	c := confine(s.View, by, s.stamp)
	if err := c.check(operation, row.Request); err != nil || a.Replaces != "" || c.may.Unlimited(operation) {
		return err
	}
	return c.takeName(operation, n.ID, n.Name)
}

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
