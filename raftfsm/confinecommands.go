package raftfsm

// This file enforces role limits on commands and sessions. A confinement holds the principal that signed
// a request (c.by) and its permissions (c.may). The checks run when a request is applied, and again when
// Restore verifies the requests in a snapshot.
//
// A command can refer to stored parameters. The client looks them up, and the request then
// "carries" their values and types, as "REFERENCE\nVALUE" and "REFERENCE\nTYPE". It also lists the
// version and digest of each in Uses, which checkUses compares with the state. Every carried value
// must match one of those, or a limited operator could substitute their own.

import (
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

// requiredCommandPermission returns the permission that a command requires, after checking the stored parameters
// that it carries.
func (c *confinement) requiredCommandPermission(req *entry.SendCommandV1) (policy.Request, error) {
	r := req.PermissionAt(c.Features())
	if c.Features() < packageCheckLevel {
		r.Parameters = req.Parameters // older voters do not exempt policy.PackageCheckParameter
	}

	// The hosts are checked later. Partial asks whether the command is permitted on any.
	anywhere := r
	anywhere.Partial = true
	if err := c.may.Check(anywhere); err != nil {
		return r, err
	}

	for _, u := range req.Uses {
		if err := c.may.Check(ReadOf(&u)); err != nil {
			return r, err
		}
	}
	return r, c.checkCarriedParameters(req)
}

// checkCarriedParameters checks that each value and type in a request is that of a stored parameter in Uses.
func (c *confinement) checkCarriedParameters(req *entry.SendCommandV1) error {
	for _, carried := range req.Parameters[policy.CarriedParameters] {
		reference, value, _ := strings.Cut(carried, "\n")
		hasValue := func(u entry.UseV1) bool { return c.isValueOf(&u, reference, value) }
		if !slices.ContainsFunc(req.Uses, hasValue) {
			return policy.Denied("operator %q may not replace the stored value of parameter %.140q", c.by.Name, reference)
		}
	}

	// Restore skips the types, because the parameter version may have been deleted since.
	if restoring := c.past != nil; restoring {
		return nil
	}
	for _, carried := range req.Parameters[policy.CarriedTypes] {
		reference, typ, _ := strings.Cut(carried, "\n")
		hasType := func(u entry.UseV1) bool { return c.isTypeOf(&u, reference, typ) }
		if !slices.ContainsFunc(req.Uses, hasType) {
			return policy.Denied("operator %q may not replace the stored type of parameter %.140q", c.by.Name, reference)
		}
	}
	return nil
}

// ReadOf returns the read permission required to use a definition, because checkUses' errors
// reveal stored data.
func ReadOf(u *entry.UseV1) policy.Request {
	switch u.Type {
	case entry.ParameterType:
		return policy.Request{Operation: policy.ReadParameters, Name: u.Name}
	case entry.DocumentType:
		return policy.Request{Operation: policy.ReadDocuments, Name: u.Name, Document: u.Name}
	}
	return policy.Request{Operation: policy.ReadFleet}
}

// refersTo reports whether a reference in a document, such as "db" or "db:3", names the parameter u.
func (c *confinement) refersTo(reference string, u *entry.UseV1) bool {
	name, selector := fleet.CutSelector(reference)

	// "/db" can stand for "db", unless a parameter is named exactly "/db". Restore cannot tell
	// whether one was at the time of the request.
	restoring := c.past != nil
	if name != u.Name && !restoring {
		if d := c.Definition(entry.ParameterType, name); d != nil && !d.Newest().Removed {
			return false
		}
	}

	sameName := strings.TrimPrefix(name, "/") == strings.TrimPrefix(u.Name, "/")
	return u.Type == entry.ParameterType && sameName && selector == u.Selector
}

// isValueOf reports whether a carried value is the content of u, or the placeholder for its secret.
func (c *confinement) isValueOf(u *entry.UseV1, reference, value string) bool {
	if !c.refersTo(reference, u) {
		return false
	}
	placeholder := fmt.Sprintf("%s%s:%d}}", policy.SecretMark, u.Name, u.Version)
	return fleet.Sum([]byte(value)) == u.Digest() || value == placeholder
}

// isTypeOf reports whether a carried type is the stored type of u.
func (c *confinement) isTypeOf(u *entry.UseV1, reference, typ string) bool {
	v, err := c.FindVersion(u.Type, u.Name, u.Selector)
	return err == nil && c.refersTo(reference, u) && v.Attributes["Type"] == typ
}

// commandTargets resolves the targets of a command. Named hosts must be permitted;
// selectors select only among the permitted hosts.
func (c *confinement) commandTargets(req *entry.SendCommandV1) ([]fleet.NodeID, error) {
	r, err := c.requiredCommandPermission(req)
	if err != nil {
		return nil, err
	}

	// A named host may not exist. Unlike c.Host, c.host then returns a host without labels, so that
	// a denial does not reveal whether it exists.
	permitted := c.may.Hosts(r)
	for _, id := range explicitHostIDs(req) {
		if !permitted(*c.host(fleet.NodeID(id))) {
			return nil, c.checkOnHost(r, fleet.NodeID(id)) // repeats the check to get its error
		}
	}

	selected, err := c.Resolve(req.InstanceIds, req.Targets)
	if err != nil {
		return nil, err
	}
	targets := make([]fleet.NodeID, 0, len(selected))
	for _, id := range selected {
		if permitted(*c.Host(id)) {
			targets = append(targets, id)
		}
	}
	if len(targets) > 0 {
		return targets, nil
	}

	// No selected host is permitted. Deny the command only if the principal can see one of them:
	// otherwise the error would reveal that hidden hosts match.
	readable := c.may.Hosts(policy.Request{Operation: policy.ReadHosts})
	for _, id := range selected {
		if readable(*c.Host(id)) {
			return nil, c.checkOnHost(r, id)
		}
	}
	return nil, nil
}

// explicitHostIDs returns the hosts that a request names by ID, rather than by a label or a wildcard.
func explicitHostIDs(req *entry.SendCommandV1) []string {
	ids := slices.Clone(req.InstanceIds)
	for _, selector := range req.Targets {
		if selector.Key == "InstanceIds" && !slices.Contains(selector.Values, "*") {
			ids = append(ids, selector.Values...)
		}
	}
	return ids
}

// canReadCommand reports whether another operator's command is visible on any of its targets.
func (c *confinement) canReadCommand(cmd *fleet.Command) bool {
	if c.may.Has(policy.ReadFleet) {
		return true
	}

	r := policy.Request{Operation: policy.ReadCommands, Account: policy.Account(cmd.RunAs), Document: cmd.DocumentName}
	permitted := c.may.Hosts(r)
	return slices.ContainsFunc(cmd.Targets, func(id fleet.NodeID) bool { return permitted(*c.host(id)) })
}

// checkCancel checks that the principal may cancel another operator's command on every target for
// which covered returns true.
func (c *confinement) checkCancel(cmd *fleet.Command, covered func(index uint32) bool) error {
	r := policy.Request{Operation: policy.CancelCommand, Account: policy.Account(cmd.RunAs), Document: cmd.DocumentName}
	permitted := c.may.Hosts(r)
	for i, id := range cmd.Targets {
		r.Host = c.host(id)
		if !covered(uint32(i)) || permitted(*r.Host) {
			continue
		}

		// c.host names a host that the principal cannot read by its ID. The denial must not reveal even that.
		if r.Host.Name == string(id) {
			r.Host.Name = "all targets of " + string(cmd.ID)
		}
		return c.may.Check(r)
	}
	return nil
}
