package api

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

// savedTargets returns the saved targets that the caller may change, and those that
// select a visible host without naming a hidden one.
func (s *scope) savedTargets() []*fleet.SavedTarget {
	targets := s.store.SavedTargets()
	if s.readable == nil {
		return targets
	}
	x := &targetExpander{scope: s, hosts: s.nodes(), hostIDs: map[string]string{}, done: map[fleet.TargetName]*expansion{}}
	for _, r := range s.store.Removals() {
		if !s.readable(&r.Node) {
			x.know(&r.Node, "")
		}
	}
	for _, n := range s.store.Nodes() {
		x.know(n, "")
	}
	for _, n := range x.hosts {
		x.know(n, string(n.ID))
	}
	return slices.DeleteFunc(targets, func(t *fleet.SavedTarget) bool { return !x.expand(t).visible })
}

// targetExpander expands saved targets among the visible hosts, as the caller's client will.
type targetExpander struct {
	scope   *scope
	hosts   []*fleet.Node
	hostIDs map[string]string // from a lower-case name or ID to the ID; "" for a hidden host
	done    map[fleet.TargetName]*expansion
}

type expansion struct {
	ids     []string
	visible bool
}

func (x *targetExpander) know(n *fleet.Node, id string) {
	x.hostIDs[strings.ToLower(n.Name)], x.hostIDs[string(n.ID)] = id, id
}

func (x *targetExpander) expand(t *fleet.SavedTarget) *expansion {
	if e := x.done[t.Name]; e != nil {
		return e
	}
	e := &expansion{}
	x.done[t.Name] = e // breaks cycles: a self-reference is treated as hidden
	ids, namesHidden := x.members(t)
	mayChange := func(operation string) bool {
		return x.scope.may.Allows(policy.Request{Operation: operation, Name: string(t.Name)})
	}
	e.ids, e.visible = ids, len(ids) > 0 && !namesHidden || mayChange(ops.PutTarget.Name) || mayChange(ops.DeleteTarget.Name)
	return e
}

// members returns the visible hosts of a target, and whether it names a hidden host or target.
func (x *targetExpander) members(t *fleet.SavedTarget) (ids []string, namesHidden bool) {
	var named []string
	if t.NodeSet != "" {
		var err error
		named, err = nodeset.Expand(t.NodeSet, maxTargetHosts, nodeset.Fleet{Group: x.group, Match: x.match, Name: func(word string) string {
			id, known := x.hostIDs[strings.ToLower(word)]
			if id == "" {
				namesHidden = namesHidden || known
				return word
			}
			return id
		}})
		if err != nil {
			return nil, true
		}
	}
	selected, _ := x.scope.store.Resolve(nil, t.Selectors) // only named hosts can fail, and these are labels
	for _, n := range x.hosts {
		_, isNamed := slices.BinarySearch(named, string(n.ID))
		_, isSelected := slices.BinarySearch(selected, n.ID)
		if (isNamed || t.NodeSet == "") && (isSelected || len(t.Selectors) == 0) {
			ids = append(ids, string(n.ID))
		}
	}
	return ids, namesHidden
}

func (x *targetExpander) group(name string) ([]string, error) {
	if name == "*" {
		return x.match(name), nil
	}
	if t := x.scope.store.SavedTarget(fleet.TargetName(name)); t != nil && x.expand(t).visible {
		return slices.Clone(x.expand(t).ids), nil
	}
	return nil, errHiddenTarget
}

func (x *targetExpander) match(pattern string) (ids []string) {
	for _, n := range x.hosts {
		if ok, _ := path.Match(strings.ToLower(pattern), strings.ToLower(n.Name)); ok { // a malformed pattern matches nothing
			ids = append(ids, string(n.ID))
		}
	}
	return ids
}
