package scope

// A saved target selects hosts with a node set, such as "web*,db1,@canaries", with labels, or with
// both. Its text can reveal the names of hosts and of other saved targets. To decide whether a
// caller may read it, this file expands it, and watches for names that the caller's roles hide.

import (
	"errors"
	"path"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
)

// maxTargetHosts bounds the expansion of one saved target.
const maxTargetHosts = 100_000

// hiddenHostID takes the place of the ID of a host that the caller may not read.
const hiddenHostID = ""

var errHiddenTarget = errors.New("the saved target is hidden")

// SavedTargets returns the saved targets that the caller may change, and those that
// select a visible host without naming a hidden one.
func (s *Scope) SavedTargets() []*fleet.SavedTarget {
	targets := s.Store.SavedTargets()
	if s.SeesAllHosts() {
		return targets
	}

	x := newTargetExpander(s)
	return slices.DeleteFunc(targets, func(t *fleet.SavedTarget) bool { return !x.expand(t).visible })
}

// targetExpander expands saved targets among the visible hosts, as the caller's client will.
type targetExpander struct {
	scope   *Scope
	hosts   []*fleet.Node                   // the visible hosts
	hostIDs map[string]string               // from a lower-case name or ID to the ID, or to hiddenHostID
	done    map[fleet.TargetName]*expansion // includes the expansions in progress
}

// expansion is a saved target as the caller sees it.
type expansion struct {
	ids     []string // the visible hosts that it selects
	visible bool     // the caller may read the target itself
}

func newTargetExpander(s *Scope) *targetExpander {
	x := &targetExpander{
		scope:   s,
		hosts:   s.Nodes(),
		hostIDs: map[string]string{},
		done:    map[fleet.TargetName]*expansion{},
	}

	// Mark all hosts as hidden, and then overwrite the visible ones. Hosts can share a name, and in
	// this order a visible one wins.
	for _, r := range s.Store.Removals() {
		if !s.readable(&r.Node) {
			x.index(&r.Node, hiddenHostID)
		}
	}
	for _, n := range s.Store.Nodes() {
		x.index(n, hiddenHostID)
	}
	for _, n := range x.hosts {
		x.index(n, string(n.ID))
	}
	return x
}

// index makes the name and the ID of a host resolve to id.
func (x *targetExpander) index(n *fleet.Node, id string) {
	x.hostIDs[strings.ToLower(n.Name)] = id
	x.hostIDs[string(n.ID)] = id
}

func (x *targetExpander) expand(t *fleet.SavedTarget) *expansion {
	if e := x.done[t.Name]; e != nil {
		return e
	}
	e := &expansion{}
	x.done[t.Name] = e // breaks cycles: a self-reference is treated as hidden

	ids, namesHidden := x.members(t)
	usable := len(ids) > 0 && !namesHidden
	e.ids = ids
	e.visible = usable || x.mayChange(t)
	return e
}

// mayChange reports whether the caller may replace or delete a saved target.
func (x *targetExpander) mayChange(t *fleet.SavedTarget) bool {
	put := policy.Request{Operation: ops.PutTarget.Name, Name: string(t.Name)}
	remove := policy.Request{Operation: ops.DeleteTarget.Name, Name: string(t.Name)}
	return x.scope.May.Allows(put) || x.scope.May.Allows(remove)
}

// members returns the visible hosts of a target, and whether it names a hidden host or target.
func (x *targetExpander) members(t *fleet.SavedTarget) (ids []string, namesHidden bool) {
	var named []string
	hasNodeSet := t.NodeSet != ""
	if hasNodeSet {
		named, namesHidden = x.expandNodeSet(t.NodeSet)
	}

	// Resolve fails only for hosts that are given by ID, and these selectors are labels.
	labeled, _ := x.scope.Store.Resolve(nil, t.Selectors)
	hasLabels := len(t.Selectors) > 0

	// If a target has both a node set and labels, a host must match both. Both lists are sorted.
	for _, n := range x.hosts {
		if _, ok := slices.BinarySearch(named, string(n.ID)); hasNodeSet && !ok {
			continue
		}
		if _, ok := slices.BinarySearch(labeled, n.ID); hasLabels && !ok {
			continue
		}
		ids = append(ids, string(n.ID))
	}
	return ids, namesHidden
}

// expandNodeSet returns the sorted members of a node set: visible hosts by ID, and others as written.
// A set that cannot be expanded, as when it refers to a hidden target, is empty and counts as hidden.
func (x *targetExpander) expandNodeSet(set string) (ids []string, namesHidden bool) {
	resolve := func(word string) string {
		id, exists := x.hostIDs[strings.ToLower(word)]
		if !exists {
			return word
		}
		if id == hiddenHostID {
			namesHidden = true
			return word
		}
		return id
	}

	ids, err := nodeset.Expand(set, maxTargetHosts, nodeset.Fleet{Group: x.group, Match: x.match, Name: resolve})
	if err != nil {
		return nil, true
	}
	return ids, namesHidden
}

// group resolves a reference to another saved target. A missing target counts as hidden.
func (x *targetExpander) group(name string) ([]string, error) {
	if name == "*" {
		return x.match(name), nil
	}

	t := x.scope.Store.SavedTarget(fleet.TargetName(name))
	if t == nil {
		return nil, errHiddenTarget
	}
	e := x.expand(t)
	if !e.visible {
		return nil, errHiddenTarget
	}
	return slices.Clone(e.ids), nil
}

// match returns the visible hosts whose names match a glob pattern, in any case.
func (x *targetExpander) match(pattern string) (ids []string) {
	for _, n := range x.hosts {
		if ok, _ := path.Match(strings.ToLower(pattern), strings.ToLower(n.Name)); ok { // a malformed pattern matches nothing
			ids = append(ids, string(n.ID))
		}
	}
	return ids
}
