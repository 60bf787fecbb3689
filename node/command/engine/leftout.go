package engine

// The hosts that labels match, but that the owner's roles do not cover.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
)

// Standing is how a host relates to some work. Of several, the highest counts.
type Standing uint8

// The standings.
const (
	Unmatched Standing = iota
	Covered
	LeftOut // the host matches, but is outside the owner's roles
	Dropped // as LeftOut, but an owner's roles covered it when a version was stored
)

// A Reach gives the standing of each host. It is safe for concurrent use.
type Reach func(*fleet.Node) Standing

// reach returns the Reach of targets. d is the definition that gives the run its owner.
func (r *run) reach(d *fleet.Definition, targets []fleet.WindowTarget, need policy.Request) Reach {
	permitted := func(policy.Host) bool { return true }
	if r.owner != nil && r.owner.Limited() {
		permitted = policy.Of(r.owner).Hosts(need)
	}

	// Earlier versions count too, because "fleet apply" can narrow a role and store a window together.
	anyContent := policy.Request{Operation: need.Operation, Account: need.Account, Document: need.Document, Partial: true}
	earlier := sync.OnceValue(func() []func(policy.Host) bool { return r.earlierPermissions(d, anyContent) })
	coveredEarlier := func(host policy.Host) bool {
		return slices.ContainsFunc(earlier(), func(had func(policy.Host) bool) bool { return had(host) })
	}

	handovers := sync.OnceValue(func() []handover { return r.handovers(d, anyContent) })
	lostInHandover := func(n *fleet.Node, host policy.Host) bool {
		return slices.ContainsFunc(handovers(), func(h handover) bool { return n.Index < h.index && h.had(host) })
	}

	matches := make([]func(*fleet.Node) bool, len(targets))
	for i := range targets {
		matches[i] = matcher(r.View, &targets[i])
	}
	trust := r.Trust()

	return func(n *fleet.Node) (s Standing) {
		host := policy.Host{Labels: n.Labels, Voter: trust.HasVoter(n.ID) || slices.Contains(r.in.Eligible, n.ID)}
		for i := range targets {
			if !matches[i](n) {
				continue
			}
			explicit := len(targets[i].Labels)+len(targets[i].InstanceIds) > 0
			switch {
			case permitted(host):
				return Covered
			case coveredEarlier(host), explicit && lostInHandover(n, host):
				return Dropped
			case explicit, permitted(policy.Host{Labels: n.Labels}):
				s = LeftOut // "all hosts" means those with the labels of the owner's roles, including voters
			}
		}
		return s
	}
}

// earlierPermissions returns a test of the owner's permission as of each version of d that they
// owned, back to the last removal.
func (r *run) earlierPermissions(d *fleet.Definition, need policy.Request) (tests []func(policy.Host) bool) {
	for i := len(d.Versions) - 1; i >= 0 && !d.Versions[i].Removed; i-- {
		if owner := r.OriginalOwner(&d.Versions[i]); owner != nil && owner.Name == r.owner.Name {
			tests = append(tests, policy.Of(owner).Hosts(need))
		}
	}
	return tests
}

// A handover is a version with the same content as the one before it, as when only the owner
// changes. Labels have no history, so had applies only to hosts that are unchanged since index.
type handover struct {
	index uint64
	had   func(policy.Host) bool // by the roles of the earlier owner
}

// handovers returns the handovers since the last edit of a definition.
func (r *run) handovers(d *fleet.Definition, need policy.Request) (all []handover) {
	for i := len(d.Versions) - 1; i > 0 && d.Versions[i].Content == d.Versions[i-1].Content; i-- {
		h := handover{
			index: d.Versions[i].Index,
			had:   func(policy.Host) bool { return true }, // the roles of a removed owner are unknown
		}
		if o := r.OriginalOwner(&d.Versions[i-1]); o != nil {
			h.had = policy.Of(o).Hosts(need)
		}
		all = append(all, h)
	}
	return all
}

// noteLeftOut records the hosts that a step leaves out. A person's own run selects among their
// hosts, as a command does.
func (r *run) noteLeftOut(targets []fleet.WindowTarget, need policy.Request) {
	limitedOwner := r.owner != nil && r.owner.Limited()
	byLabels := slices.ContainsFunc(targets, func(t fleet.WindowTarget) bool { return len(t.InstanceIds) == 0 })
	if r.Features() < entry.CoverageLevel || !limitedOwner || !byLabels {
		return
	}

	// A child run has the owner of its topmost ancestor.
	root := &r.e
	for r.Execution(root.Parent()) != nil {
		root = &r.Execution(root.Parent()).Execution
	}
	d := r.Definition(root.Type, root.Name)
	if root.Personal() || d == nil {
		return
	}

	reach := r.reach(d, targets, need)
	var found fleet.LeftOut
	for _, n := range r.Nodes() {
		standing := reach(n)
		if standing >= LeftOut {
			found.Hosts = append(found.Hosts, n.ID)
		}
		if standing == Dropped {
			found.Dropped = true
		}
	}
	r.addLeftOut(&found)
}

func (r *run) addLeftOut(more *fleet.LeftOut) {
	if more == nil || len(more.Hosts) == 0 {
		return
	}

	old := cmp.Or(r.e.LeftOut, &fleet.LeftOut{})
	hosts := slices.Concat(old.Hosts, more.Hosts)
	slices.Sort(hosts)
	hosts = slices.Compact(hosts)

	r.e.LeftOut = &fleet.LeftOut{
		Hosts:   hosts[:min(len(hosts), fleet.MaxListedHosts)],
		Count:   max(len(hosts), old.Count, more.Count), // the lists may already be truncated
		Dropped: old.Dropped || more.Dropped,
	}
}

// withLeftOut qualifies the result of a run. A child run keeps its status, because its parent
// would otherwise stop.
func (r *run) withLeftOut(status fleet.ExecutionStatus, reason string) (fleet.ExecutionStatus, string) {
	for i := range r.e.Steps {
		for child := range childrenOf(r.View, &r.e, i) {
			r.addLeftOut(child.LeftOut)
		}
	}
	left := r.e.LeftOut
	if left == nil {
		return status, reason
	}

	if left.Dropped && status == fleet.ExecutionSuccess && r.e.Parent() == "" {
		status = fleet.ExecutionIncomplete
	}
	reason = fmt.Sprintf("%s; the roles of its owner %s do not cover %d of the matching hosts", reason, r.e.Owner, left.Count)
	return status, strings.TrimPrefix(reason, "; ")
}
