package scope

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/nodeset"
	"fleet/node/ssm"
	"fleet/raftfsm/state"
)

// Registry is a list of nodes in which names are looked up.
type Registry struct {
	scope   *Scope
	node    func(fleet.NodeID) *fleet.Node
	named   func(string) []*fleet.Node
	list    func() []*fleet.Node
	removal func(fleet.NodeID) *fleet.Removal // nil if the registry itself lists removed nodes
}

// Enrolled returns the visible hosts for lookups by name.
func (s *Scope) Enrolled() Registry {
	return Registry{
		scope:   s,
		list:    s.Nodes,
		removal: s.Removal,
		named:   func(name string) []*fleet.Node { return s.filterVisibleNodes(s.Store.NodesByName(name)) },
		node: func(id fleet.NodeID) *fleet.Node {
			if !s.Sees(id) {
				return nil
			}
			return s.Store.Node(id)
		},
	}
}

// Removed returns the last known rows of removed hosts.
func (s *Scope) Removed() Registry {
	var rows []*fleet.Node
	for _, r := range s.Store.Removals() {
		rows = append(rows, &r.Node)
	}
	rows = s.filterVisibleNodes(rows)

	return Registry{
		scope: s,
		node: func(id fleet.NodeID) *fleet.Node {
			if r := s.Removal(id); r != nil {
				return &r.Node
			}
			return nil
		},
		named: func(name string) (found []*fleet.Node) {
			for _, n := range rows {
				if n.Name == name {
					found = append(found, n)
				}
			}
			return found
		},
		list: func() []*fleet.Node { return rows },
	}
}

// errNodeNotFound returns a not-found error that suggests a similar name, if there is one.
func errNodeNotFound(in Registry, name string) error {
	const hint = "list them with: fleet node ls"
	e := fleet.CodeErrorf(fleet.NotFound, ssm.InvalidInstanceId, "host %.80q not found", name)
	if !in.scope.SeesAllHosts() {
		e = in.scope.NoHost(name)
	}

	var known []string
	for _, n := range in.list() {
		known = append(known, n.Name)
	}
	if near := nodeset.NearestHost(known, name, !in.scope.SeesAllHosts()); near != "" {
		return e.WithHint("did you mean %s? "+hint, near)
	}
	return e.WithHint(hint)
}

// maxNodeFilter limits the names in one lookup.
const maxNodeFilter = 1000

// Lookup finds nodes by ID or name, in order of their IDs; all nodes when
// none is named. A name finds all hosts that have it.
func (in Registry) Lookup(names []string) ([]*fleet.Node, error) {
	if len(names) == 0 {
		return in.list(), nil
	}
	if len(names) > maxNodeFilter {
		return nil, fleet.CodeErrorf(fleet.Invalid, ssm.ValidationException, "%d names exceed the limit of %d",
			len(names), maxNodeFilter)
	}

	found := map[fleet.NodeID]*fleet.Node{}
	for _, name := range names {
		matches, err := in.find(name)
		if err != nil {
			return nil, err
		}
		for _, n := range matches {
			found[n.ID] = n
		}
	}
	return slices.SortedFunc(maps.Values(found), func(a, b *fleet.Node) int { return cmp.Compare(a.ID, b.ID) }), nil
}

// find returns the node with an ID, or all nodes with a name. It fails if there are none.
func (in Registry) find(name string) ([]*fleet.Node, error) {
	if id, err := fleet.ParseNodeID(name); err == nil {
		if n := in.node(id); n != nil {
			return []*fleet.Node{n}, nil
		}
		if in.removal != nil && in.removal(id) != nil {
			return nil, fleet.CodeErrorf(fleet.NotFound, ssm.InvalidInstanceId, "%s", state.RemovedText(in.removal(id))).
				WithHint("show its record with: fleet node show %s", id)
		}
	} else if exact := in.named(name); len(exact) > 0 {
		return exact, nil
	}

	// Host names are case-insensitive.
	var matches []*fleet.Node
	for _, n := range in.list() {
		if strings.EqualFold(n.Name, name) {
			matches = append(matches, n)
		}
	}
	if len(matches) == 0 {
		return nil, errNodeNotFound(in, name)
	}
	return matches, nil
}
