package raftfsm

// This file enforces role limits on labeling, renaming and enrolling hosts.
//
// Roles select hosts by their labels, so a label can change who has access to a host. The label keys
// that any role uses are therefore "reserved". An activation, the token with which hosts enroll, gives
// labels to those hosts, and is checked too.
//
// Restore repeats these checks for the past requests in a snapshot. Only then is c.past set.

import (
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

// checkRelabel checks a change to a host's labels. Keys that access rules use need an extra permission.
func (c *confinement) checkRelabel(operation, id string, keys []string) error {
	if err := c.checkOnHost(policy.Request{Operation: operation}, fleet.NodeID(id)); err != nil {
		return err
	}
	if c.may.Has(policy.ChangeAccessLabels) {
		return nil
	}

	reserved := c.AccessKeys(c.stamp)
	if i := slices.IndexFunc(keys, func(key string) bool { return reserved[key] }); i >= 0 {
		return c.may.ReservedLabel(keys[i])
	}
	return nil
}

func (c *confinement) checkRename(req *entry.RenameNodeV1) error {
	operation := entry.KindRenameNode.Operation()
	id := fleet.NodeID(req.InstanceId)
	if err := c.checkOnHost(policy.Request{Operation: operation}, id); err != nil {
		return err
	}
	if c.past != nil {
		return nil // during Restore, the other hosts' names at the time of the request are unknown
	}
	return c.checkName(operation, id, req.Name)
}

// checkName rejects a name already used by a host outside the principal's scope. Names need
// not be unique, so the renamed host would receive commands meant for the other.
func (c *confinement) checkName(operation string, id fleet.NodeID, name string) error {
	for _, n := range c.Nodes() {
		clashes := strings.EqualFold(n.Name, name) || string(n.ID) == name
		if n.ID == id || !clashes {
			continue
		}
		if c.checkOnHost(policy.Request{Operation: operation}, n.ID) != nil {
			return policy.Denied("operator %q may not name a host %s: a host outside their roles has that name", c.by.Name, name)
		}
	}
	return nil
}

// checkCreateActivation checks that the hosts of a new activation would be within the principal's roles.
func (c *confinement) checkCreateActivation(req *entry.CreateActivationV1) error {
	labels := entry.Labels(req.Tags)
	if id := fleet.NodeID(req.Replaces); id != "" {
		// The replacement removes the old host and inherits its labels.
		for _, kind := range []entry.Kind{entry.KindCreateActivation, entry.KindRemoveNode} {
			if err := c.checkOnHost(policy.Request{Operation: kind.Operation()}, id); err != nil {
				return err
			}
		}
		if c.past != nil {
			return nil // during Restore, the host's labels at the time of the request are unknown
		}
		labels = c.host(id).Labels
	}

	reserved := c.AccessKeys(c.stamp)
	return c.may.NewHost(labels, func(key string) bool { return reserved[key] })
}

func (c *confinement) checkDeleteActivation(req *entry.DeleteActivationV1) error {
	// The activation is checked like a host that would enroll with it.
	host := &policy.Host{Name: "activation " + req.ActivationId}
	if a := c.Activation(fleet.ActivationID(req.ActivationId)); a != nil {
		host.Labels = a.Labels
		if a.Replaces != "" {
			host.Labels = c.host(a.Replaces).Labels
		}
	}
	return c.may.Check(policy.Request{Operation: entry.KindDeleteActivation.Operation(), Host: host})
}

// stillMayEnrol rechecks the permissions of an activation's creator when a host joins, so that
// the activation does not outlast them.
func (s *step) stillMayEnrol(a *fleet.Activation, creator *activationCreator, n *fleet.Node) error {
	if err := creator.checkMayEnrol(s.View, s.stamp); err != nil {
		return errActivationStopped(a, err)
	}

	// A host chooses its name when it joins, so that could not be checked earlier. A replacement
	// inherits its name instead.
	if !creator.rechecked || a.Replaces != "" {
		return nil
	}
	operation := entry.KindCreateActivation.Operation()
	c := newConfinement(s.View, creator.current, s.stamp)
	if c.may.Unlimited(operation) {
		return nil
	}
	return c.checkName(operation, n.ID, n.Name)
}
