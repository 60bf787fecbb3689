package engine

// This file selects a task's hosts and canaries.

import (
	"cmp"
	"maps"
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/policy"
	"fleet/node/spec/window"
	"fleet/raftfsm/state"
)

// partialPermission returns the permission that a task needs on its hosts, as far as it is
// known before binding.
func partialPermission(task *fleet.WindowTask) policy.Request {
	if task.Runbook != "" {
		return anyCommand
	}
	return policy.Request{Operation: policy.SendCommand, Account: policy.Account(task.RunAs), Partial: true}
}

// currentIDs returns ids as a set, with each replaced host mapped to its replacement.
func currentIDs(v state.View, ids []fleet.NodeID) map[fleet.NodeID]bool {
	set := make(map[fleet.NodeID]bool, len(ids))
	for _, id := range ids {
		set[v.Successor(id)] = true
	}
	return set
}

// matcher returns a predicate for the hosts that a target selects.
func matcher(v state.View, t *fleet.WindowTarget) func(*fleet.Node) bool {
	named := currentIDs(v, t.InstanceIds)
	excluded := currentIDs(v, t.ExcludeIds)
	namesakes := excludedNames(v, t)

	return func(n *fleet.Node) bool {
		if len(named) > 0 && !named[n.ID] {
			return false
		}
		if excluded[n.ID] || namesakes[n.Name] || !fleet.HasLabels(n.Labels, t.Labels) {
			return false
		}
		for _, unwanted := range t.Without {
			if fleet.HasLabels(n.Labels, []fleet.LabelFilter{unwanted}) {
				return false
			}
		}
		return true
	}
}

// errNoCanary means that a task cannot start because no canary is online.
var errNoCanary = fleet.Errorf(fleet.Unavailable, fleet.ReasonNoCanary)

// storesLog reports whether a host is a voter, or eligible to become one.
func (r *run) storesLog(n *fleet.Node) bool {
	return r.Trust().HasVoter(n.ID) || slices.Contains(r.in.Eligible, n.ID)
}

// permittedHostFilter returns a predicate for the hosts on which the owner has a permission.
func (r *run) permittedHostFilter(need policy.Request) func(*fleet.Node) bool {
	test := policy.Of(r.owner).Hosts(need)
	return func(n *fleet.Node) bool { return test(policy.Host{Labels: n.Labels, Voter: r.storesLog(n)}) }
}

// anyCommand is the minimum permission that a step needs on its hosts.
var anyCommand = policy.Request{Operation: policy.SendCommand, Partial: true}

// selectHosts returns the hosts that targets select, sorted by ID. As in a command, labels select
// only among the permitted hosts; an explicitly named host is always included and may be
// denied later.
func (r *run) selectHosts(targets []fleet.WindowTarget, need policy.Request) []*fleet.Node {
	if r.owner == nil {
		return nil
	}

	found := map[fleet.NodeID]*fleet.Node{}
	permitted := r.permittedHostFilter(need)
	for _, t := range targets {
		var nodes []*fleet.Node
		for id := range currentIDs(r.View, t.InstanceIds) {
			nodes = append(nodes, r.Node(id))
		}
		if nodes == nil {
			nodes = r.Nodes()
		}

		matches := matcher(r.View, &t)
		for _, n := range nodes {
			if n == nil || !matches(n) {
				continue
			}
			if len(t.InstanceIds) > 0 || permitted(n) {
				found[n.ID] = n
			}
		}
	}
	return slices.SortedFunc(maps.Values(found), func(a, b *fleet.Node) int { return cmp.Compare(a.ID, b.ID) })
}

// untargetedHosts returns the hosts of a task that none of its commands has targeted yet, sorted by ID.
func (r *taskRun) untargetedHosts(task *fleet.WindowTask, need policy.Request) []*fleet.Node {
	if task.Runbook != "" && task.TargetParameter == "" {
		return nil
	}

	done := map[fleet.NodeID]bool{}
	for _, step := range r.e.Steps {
		if c := r.Command(step.Command); c != nil && step.Task == task.Name {
			for _, id := range c.Targets {
				done[id] = true
			}
		}
	}

	hosts := r.selectHosts(window.TargetsOf(r.window, task), need)
	return slices.DeleteFunc(hosts, func(n *fleet.Node) bool { return done[n.ID] })
}

var errNoHosts = fleet.Errorf(fleet.NotFound, "no hosts match").Because(fleet.NoSuchHosts)

func checkCount(hosts []*fleet.Node) error {
	switch {
	case len(hosts) == 0:
		return errNoHosts
	case len(hosts) > fleet.MaxHosts:
		return fleet.Errorf(fleet.TooLarge, "%d hosts exceed the limit of %d for one task or step: split them by label",
			len(hosts), fleet.MaxHosts)
	}
	return nil
}

// withholdVoters removes the online voters from a patch installation while another voter is
// offline. They would never be allowed to start, and later tasks would wait until the cutoff.
func (r *taskRun) withholdVoters(task *fleet.WindowTask, step *fleet.ExecutionStep, hosts []*fleet.Node, installs bool) []*fleet.Node {
	trust := r.Trust()
	isOnlineVoter := func(n *fleet.Node) bool { return trust.HasVoter(n.ID) && !r.in.Offline(n.ID) }
	waitsForOfflineHosts := window.Delivery(task) > 0 // then the voter may still return in time
	if !installs || waitsForOfflineHosts || !slices.ContainsFunc(hosts, isOnlineVoter) {
		return hosts
	}

	for _, voter := range trust.Voters {
		if r.in.Offline(voter.Node) {
			rest := slices.DeleteFunc(slices.Clone(hosts), isOnlineVoter)
			step.Withheld = len(hosts) - len(rest)
			step.Reason = "the voters were not patched, because one of them was offline"
			return rest
		}
	}
	return hosts
}

// canaries returns the hosts that run first, sorted by ID, or nil if the task has none. The
// leader reports which hosts are offline and must not be able to make itself the canary, so a
// voter is a canary only if it is named, if the task has no other hosts, or as in fallbackCanaries.
func (r *taskRun) canaries(task *fleet.WindowTask, hosts []*fleet.Node, installs bool) ([]*fleet.Node, error) {
	if task.CanaryHosts != nil {
		return r.namedCanaries(task, hosts)
	}
	if task.Canary == 0 {
		return nil, nil
	}

	ordinaryHosts := slices.DeleteFunc(slices.Clone(hosts), r.storesLog)
	if len(ordinaryHosts) == 0 && installs {
		return nil, nil // voters are patched one at a time anyway
	}

	var chosen []*fleet.Node
	if len(ordinaryHosts) == 0 {
		// Among voters, the leader's report of offline hosts must not influence the choice.
		neverOffline := func(fleet.NodeID) bool { return false }
		chosen = firstOnlineByName(hosts, task.Canary, neverOffline)
	} else {
		chosen = firstOnlineByName(ordinaryHosts, task.Canary, r.in.Offline)
	}

	// An untested patch could take a voter down for good, so an installation has no fallback.
	if len(chosen) == 0 && !installs {
		chosen = r.fallbackCanaries(hosts)
	}
	return requireCanaries(chosen)
}

// namedCanaries returns all online hosts that the task names as its canaries.
func (r *taskRun) namedCanaries(task *fleet.WindowTask, hosts []*fleet.Node) ([]*fleet.Node, error) {
	isNamed := matcher(r.View, task.CanaryHosts)
	var named []*fleet.Node
	for _, n := range hosts {
		if isNamed(n) {
			named = append(named, n)
		}
	}
	if len(named) == 0 {
		return nil, fleet.Errorf(fleet.NotFound, "none of the canaries is among the hosts of the task")
	}

	online := firstOnlineByName(named, len(named), r.in.Offline)
	return requireCanaries(online)
}

// firstOnlineByName returns up to limit hosts that are not offline, in the order of their names.
func firstOnlineByName(hosts []*fleet.Node, limit int, isOffline func(fleet.NodeID) bool) (chosen []*fleet.Node) {
	byName := slices.Clone(hosts)
	slices.SortStableFunc(byName, func(a, b *fleet.Node) int { return nodeset.Compare(a.Name, b.Name) })
	for _, n := range byName {
		if len(chosen) < limit && !isOffline(n.ID) {
			chosen = append(chosen, n)
		}
	}
	return chosen
}

// requireCanaries sorts the chosen hosts by ID, or fails if there are none.
func requireCanaries(chosen []*fleet.Node) ([]*fleet.Node, error) {
	if len(chosen) == 0 {
		return nil, errNoCanary
	}
	slices.SortFunc(chosen, func(a, b *fleet.Node) int { return cmp.Compare(a.ID, b.ID) })
	return chosen, nil
}

// fallbackCanaries returns the voters that are an association's canaries while all of its other hosts are
// offline, or nil if too few are online. Only the leader vouches for that situation, and it could
// fake its own success. There are therefore two, so that one of them is honest.
func (r *taskRun) fallbackCanaries(hosts []*fleet.Node) []*fleet.Node {
	if r.association == nil {
		return nil
	}

	const want = 2
	var online []*fleet.Node
	for _, n := range hosts {
		if r.Trust().HasVoter(n.ID) && !r.in.Offline(n.ID) {
			online = append(online, n)
		}
	}
	if len(online) < want {
		return nil
	}

	slices.SortStableFunc(online, func(a, b *fleet.Node) int { return nodeset.Compare(a.Name, b.Name) })
	return online[:want]
}

// areStandIns reports whether the canaries of a task with these hosts come from fallbackCanaries.
func (r *taskRun) areStandIns(task *fleet.WindowTask, canaries, hosts []*fleet.Node) bool {
	hasOtherHosts := slices.ContainsFunc(hosts, func(n *fleet.Node) bool { return !r.storesLog(n) })
	return task.CanaryHosts == nil && hasOtherHosts && r.storesLog(canaries[0])
}
