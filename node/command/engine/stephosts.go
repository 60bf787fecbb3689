package engine

// This file resolves the inputs with which a runbook's step selects its hosts: names, IDs, node sets
// such as web[1-3], labels or a group. A scope supplies the values that those inputs refer to.
// r.owner is the operator with whose permissions the runbook runs.

import (
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/policy"
	"fleet/node/spec/runbook"
)

// targetOf returns the hosts of a step as the target of a task, or nil if it selects none.
func (r *runbookRun) targetOf(s *runbook.Step, scope runbook.Scope) (*fleet.WindowTarget, error) {
	hosts, err := r.stepHosts(s, scope)
	if err != nil {
		return nil, err
	}
	if hosts == nil {
		return nil, nil
	}

	target := &fleet.WindowTarget{All: hosts.All, Labels: hosts.Labels}
	for _, text := range hosts.Nodes {
		names := []string{text}
		if nodeset.IsExpression(text) {
			if names, err = nodeset.Expand(text, fleet.MaxHosts, nodeset.Fleet{}); err != nil {
				return nil, err
			}
		}
		for _, name := range names {
			n, err := r.hostNamed(name)
			if err != nil {
				return nil, err
			}
			target.InstanceIds = append(target.InstanceIds, n.ID)
			if len(target.InstanceIds) > fleet.MaxHosts {
				return nil, fleet.Errorf(fleet.TooLarge, "its hosts exceed the limit of %d", fleet.MaxHosts)
			}
		}
	}

	// A target without IDs would select all hosts, or all with its labels, so that must be intended.
	needsNoIDs := len(hosts.Nodes) == 0 && (target.All || len(target.Labels) > 0)
	if len(target.InstanceIds) == 0 && !needsNoIDs {
		return nil, errNoHosts
	}
	return target, nil
}

// stepHosts evaluates the inputs that select the hosts of a step. It returns nil if the step has
// and needs none.
func (r *runbookRun) stepHosts(s *runbook.Step, scope runbook.Scope) (*runbook.Hosts, error) {
	hosts, err := s.Hosts(scope)
	if err != nil {
		return nil, err
	}
	if hosts != nil && hosts.Group != "" {
		if err := r.addGroup(hosts); err != nil {
			return nil, err
		}
	}
	if hosts != nil || !s.SendsCommand() {
		return hosts, nil
	}

	defaultHost := r.source.Attributes[runbook.HostAttribute]
	if defaultHost == "" {
		return nil, fleet.Errorf(fleet.Invalid, "it names no host").
			WithHint("add the input InstanceId, or put the runbook with --host")
	}
	return &runbook.Hosts{Nodes: []string{defaultHost}}, nil
}

// hostNamed resolves a host ID or name. A host that the owner may not read is reported as not found.
func (r *runbookRun) hostNamed(name string) (*fleet.Node, error) {
	found := r.NodesByName(name)
	if _, err := fleet.ParseNodeID(name); err == nil { // a host must not impersonate another by using its ID as a name
		found = []*fleet.Node{r.Node(r.Successor(fleet.NodeID(name)))}
	}

	visible := r.permittedHostFilter(policy.Request{Operation: policy.ReadHosts})
	found = slices.DeleteFunc(found, func(n *fleet.Node) bool { return n == nil || !visible(n) })

	switch len(found) {
	case 0:
		return nil, fleet.Errorf(fleet.NotFound, "host %.80q does not exist, or is outside the roles of %s", name, r.owner.Name).
			Because(fleet.NoSuchHosts)
	case 1:
		return found[0], nil
	}
	return nil, fleet.Errorf(fleet.Conflict, "%d hosts are named %s", len(found), name).WithHint("use an ID")
}

// checkSelected is like checkCount, but its error lists the labels that matched nothing.
func (r *runbookRun) checkSelected(target *fleet.WindowTarget, hosts []*fleet.Node) error {
	if len(hosts) > 0 || len(target.Labels) == 0 {
		return checkCount(hosts)
	}

	var labels []string
	for _, l := range target.Labels {
		labels = append(labels, strings.TrimSuffix(l.Key+"="+strings.Join(l.Values, ","), "="))
	}
	return fmt.Errorf("%w %s", errNoHosts, strings.Join(labels, " "))
}
