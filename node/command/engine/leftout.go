package engine

// Stored work, such as a maintenance window, runs with the permissions of its owner. Its targets
// can match hosts that the owner's roles do not cover, and the run skips those. This file finds
// and reports them. If the work used to cover such a host, it has lost coverage, so a run that
// would have succeeded ends as Incomplete.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
)

// Standing is how a host relates to some work. If a host has several, the highest value applies.
type Standing uint8

// The standings.
const (
	Unmatched Standing = iota // the targets do not select the host
	Covered                   // the host matches, and the owner's roles cover it
	LeftOut                   // the host matches, but is outside the owner's roles
	Dropped                   // as LeftOut, but an owner's roles covered it when a version was stored
)

// A Reach gives the standing of each host. It is safe for concurrent use.
type Reach func(*fleet.Node) Standing

// A hostTest reports whether one operator has one permission on a host.
type hostTest func(policy.Host) bool

func permitEveryHost(policy.Host) bool { return true }

// reach returns the Reach of targets, for work that requires the permission need. d is the
// definition that gives the run its owner.
func (r *run) reach(d *fleet.Definition, targets []fleet.WindowTarget, need policy.Request) Reach {
	permitted := permitEveryHost
	if r.owner != nil && r.owner.Limited() {
		permitted = policy.Of(r.owner).Hosts(need)
	}
	history := r.coverageHistoryOf(d, need)

	matches := make([]func(*fleet.Node) bool, len(targets))
	for i := range targets {
		matches[i] = matcher(r.View, &targets[i])
	}
	trust := r.Trust()

	return func(n *fleet.Node) Standing {
		inQuorum := trust.HasVoter(n.ID) || slices.Contains(r.in.Eligible, n.ID)
		host := policy.Host{Labels: n.Labels, Voter: inQuorum}
		asNonVoter := policy.Host{Labels: n.Labels}

		standing := Unmatched
		for i := range targets {
			if !matches[i](n) {
				continue
			}

			explicit := len(targets[i].Labels)+len(targets[i].InstanceIds) > 0 // as opposed to "all hosts"
			switch {
			case permitted(host):
				return Covered
			case history.ownerCovered(host):
				return Dropped
			case explicit && history.formerOwnerCovered(n, host):
				return Dropped
			case explicit:
				standing = LeftOut
			case permitted(asNonVoter):
				// "All hosts" means those with the labels of the owner's roles. This host has them,
				// and is denied only because it is a voter.
				standing = LeftOut
			}
		}
		return standing
	}
}

// A coverageHistory reports which hosts a definition used to cover. Its fields are computed on
// first use, since they are needed only for hosts that the owner's roles do not cover now.
type coverageHistory struct {
	ownerTests func() []hostTest
	handovers  func() []handover
}

func (r *run) coverageHistoryOf(d *fleet.Definition, need policy.Request) coverageHistory {
	anyContent := policy.Request{Operation: need.Operation, Account: need.Account, Document: need.Document, Partial: true}
	return coverageHistory{
		ownerTests: sync.OnceValue(func() []hostTest { return r.earlierPermissions(d, anyContent) }),
		handovers:  sync.OnceValue(func() []handover { return r.handovers(d, anyContent) }),
	}
}

// ownerCovered reports whether the current owner's roles covered host when any of their versions
// was stored. The newest is not enough: "fleet apply" can narrow a role and store a window together.
func (c coverageHistory) ownerCovered(host policy.Host) bool {
	return slices.ContainsFunc(c.ownerTests(), func(covered hostTest) bool { return covered(host) })
}

// formerOwnerCovered reports whether n was covered before a handover. Labels have no history, so
// that is known only if n has not changed since.
func (c coverageHistory) formerOwnerCovered(n *fleet.Node, host policy.Host) bool {
	for _, h := range c.handovers() {
		unchanged := n.Index < h.index
		if unchanged && h.covered(host) {
			return true
		}
	}
	return false
}

// earlierPermissions returns a test of the owner's permission as of each version of d that they
// owned, back to the last removal.
func (r *run) earlierPermissions(d *fleet.Definition, need policy.Request) (tests []hostTest) {
	for i := len(d.Versions) - 1; i >= 0 && !d.Versions[i].Removed; i-- {
		if owner := r.OriginalOwner(&d.Versions[i]); owner != nil && owner.Name == r.owner.Name {
			tests = append(tests, policy.Of(owner).Hosts(need))
		}
	}
	return tests
}

// A handover is a version with the same content as the one before it, as when only the owner
// changes.
type handover struct {
	index   uint64   // the log index of the version
	covered hostTest // by the roles of the earlier owner
}

// handovers returns the handovers since the last edit of a definition.
func (r *run) handovers(d *fleet.Definition, need policy.Request) (all []handover) {
	for i := len(d.Versions) - 1; i > 0; i-- {
		version, previous := &d.Versions[i], &d.Versions[i-1]
		if version.Content != previous.Content {
			break
		}

		covered := permitEveryHost // the roles of a removed owner are unknown
		if owner := r.OriginalOwner(previous); owner != nil {
			covered = policy.Of(owner).Hosts(need)
		}
		all = append(all, handover{index: version.Index, covered: covered})
	}
	return all
}

// noteLeftOut records the hosts that a step leaves out. It records none for a run with the
// requester's own permissions: as in a command, labels then select only among that person's hosts.
func (r *run) noteLeftOut(targets []fleet.WindowTarget, need policy.Request) {
	limitedOwner := r.owner != nil && r.owner.Limited()
	byLabels := slices.ContainsFunc(targets, func(t fleet.WindowTarget) bool { return len(t.InstanceIds) == 0 })
	if !limitedOwner || !byLabels {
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

// addLeftOut merges more, which may be nil, into the execution's list.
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

// withLeftOut collects the hosts that child runs left out, and returns the final status and reason
// of the run, adjusted for all left-out hosts. A child run keeps its status, because its parent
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
