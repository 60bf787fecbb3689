package scope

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
	hosts   []*fleet.Node
	hostIDs map[string]string // from a lower-case name or ID to the ID; "" for a hidden host
	done    map[fleet.TargetName]*expansion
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

	// Hosts can share a name. Index the visible ones last, so that they win over hidden ones.
	for _, r := range s.Store.Removals() {
		if !s.readable(&r.Node) {
			x.index(&r.Node, "")
		}
	}
	for _, n := range s.Store.Nodes() {
		x.index(n, "")
	}
	for _, n := range x.hosts {
		x.index(n, string(n.ID))
	}
	return x
}

// index makes the name and the ID of a host resolve to id, which is "" if the host is hidden.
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
	resolve := func(word string) string {
		id, known := x.hostIDs[strings.ToLower(word)]
		if id != "" {
			return id
		}
		if known {
			namesHidden = true
		}
		return word
	}

	var named []string
	if t.NodeSet != "" {
		var err error
		named, err = nodeset.Expand(t.NodeSet, maxTargetHosts, nodeset.Fleet{Group: x.group, Match: x.match, Name: resolve})
		if err != nil {
			return nil, true
		}
	}
	selected, _ := x.scope.Store.Resolve(nil, t.Selectors) // only named hosts can fail, and these are labels

	// If a target has both a node set and selectors, a host must match both.
	for _, n := range x.hosts {
		if _, ok := slices.BinarySearch(named, string(n.ID)); !ok && t.NodeSet != "" {
			continue
		}
		if _, ok := slices.BinarySearch(selected, n.ID); !ok && len(t.Selectors) > 0 {
			continue
		}
		ids = append(ids, string(n.ID))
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
