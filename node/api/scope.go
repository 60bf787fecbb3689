package api

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"

	"fleet/node/api/paging"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/spec/policy"
	"fleet/node/trust/authz"
	"fleet/node/trust/ops"
	"fleet/raftfsm/state"
)

// A scope is what one caller may read in one state. Handlers take hosts, commands and
// definitions from it instead of from the store. It is not safe for concurrent use.
type scope struct {
	store *state.Store
	trust *identity.Trust
	by    *fleet.Operator
	may   *policy.Permissions

	all      bool                   // the caller may read everything
	readable func(*fleet.Node) bool // nil if the caller may read all hosts

	commandTests map[commandKind]func(fleet.NodeID) bool
}

// scopeIn returns the caller's scope in a state.
func (c *call) scopeIn(store *state.Store) (*scope, error) {
	by, err := c.principal(store, c.caller)
	if err != nil {
		return nil, err
	}
	return newScope(store, by), nil
}

func newScope(store *state.Store, by *fleet.Operator) *scope {
	s := &scope{store: store, trust: store.Trust(), by: by, may: policy.Of(by)}
	s.all = s.may.Has(policy.ReadFleet)
	if !s.all && !s.may.Unlimited(policy.ReadHosts) {
		s.readable = s.hostTest(policy.Request{Operation: policy.ReadHosts})
	}
	return s
}

// readScope sets c.scope to a snapshot with the consistency that the caller asked for.
func (c *call) readScope(ctx context.Context) error {
	store, err := c.cfg.Control.Read(ctx, c.stale)
	if err != nil {
		return err
	}
	c.scope, err = c.scopeIn(store.Snapshot())
	return err
}

// hasAny reports whether the caller is allowed one of the operations anywhere.
func (s *scope) hasAny(operations ...string) bool {
	return slices.ContainsFunc(operations, func(name string) bool { return authz.Allowed(*s.by, name) == nil })
}

// require permits the named read if the caller may read everything or is allowed one of the
// operations.
func (s *scope) require(read string, operations ...string) error {
	if s.all || s.hasAny(operations...) {
		return nil
	}

	var permissions []string
	for _, name := range operations {
		op, _ := ops.Lookup(name)
		permissions = append(permissions, op.Permission)
	}
	return policy.Denied("operator %q may not %s: that requires Read without limits, or %s",
		s.by.Name, read, strings.Join(permissions, " or "))
}

// outside returns the denial for an object outside the caller's read permission. It does not
// reveal whether the object exists.
func (s *scope) outside(what, read string) *fleet.Error {
	extent := cmp.Or(s.may.Extent(read), "none")
	return fleet.CodeErrorf(fleet.Denied, "AccessDeniedException",
		"%s is not within the roles of operator %q, which allow reading %s", what, s.by.Name, extent).
		WithHint("show your permissions with: fleet whoami")
}

// noHost is the denial for a host that is hidden or does not exist.
func (s *scope) noHost(name string) *fleet.Error {
	return s.outside(fmt.Sprintf("host %.80q", name), policy.ReadHosts)
}

// hostTest returns a predicate for the hosts on which the caller is allowed r.
func (s *scope) hostTest(r policy.Request) func(*fleet.Node) bool {
	permitted := s.may.Hosts(r)
	return func(n *fleet.Node) bool {
		return permitted(policy.Host{Labels: n.Labels, Voter: s.trust.HasVoter(n.ID)})
	}
}

// row returns an enrolled or removed host, even a hidden one. An unknown host has no labels.
func (s *scope) row(id fleet.NodeID) *fleet.Node {
	if n := s.store.Node(id); n != nil {
		return n
	}
	if r := s.store.Removal(id); r != nil {
		return &r.Node
	}
	return &fleet.Node{ID: id}
}

// sees reports whether the caller may read a host. To a caller who may not read all
// hosts, one that does not exist is hidden.
func (s *scope) sees(id fleet.NodeID) bool { return s.readable == nil || s.readable(s.row(id)) }

// mention returns the ID of a host that another record refers to, or "" if it is hidden.
func (s *scope) mention(id fleet.NodeID) fleet.NodeID {
	if id == "" || s.sees(id) {
		return id
	}
	return ""
}

// voterName returns the name of a voter, or its ID if it is hidden. The IDs are in
// trust.json, which every client needs.
func (s *scope) voterName(n *fleet.Node) string {
	if s.sees(n.ID) {
		return n.Name
	}
	return string(n.ID)
}

// visible removes the hidden hosts from nodes.
func (s *scope) visible(nodes []*fleet.Node) []*fleet.Node {
	if s.readable == nil {
		return nodes
	}
	return slices.DeleteFunc(nodes, func(n *fleet.Node) bool { return !s.readable(n) })
}

// nodes returns the visible hosts, by ID.
func (s *scope) nodes() []*fleet.Node { return s.visible(s.store.Nodes()) }

// pageOfNodes returns a page of the visible hosts that keep accepts. It tests only as many
// as the page needs, so that listing all pages tests each host once. nodes yields at least the
// candidates whose IDs sort after its argument, in order.
func (s *scope) pageOfNodes(nodes func(after string) iter.Seq[*fleet.Node], token string, size int,
	keep func(*fleet.Node) bool) ([]*fleet.Node, string, error) {
	after, err := paging.Key(token)
	if err != nil {
		return nil, "", err
	}

	var kept []*fleet.Node
	for n := range nodes(after) {
		if string(n.ID) <= after {
			continue
		}
		hidden := s.readable != nil && !s.readable(n)
		if hidden || !keep(n) {
			continue
		}

		kept = append(kept, n)
		if len(kept) > size {
			break // the extra host tells pageOf that there is a next page
		}
	}
	return paging.Of(kept, nodeKey, "", size)
}

// removal returns the record of a visible removed host, or nil.
func (s *scope) removal(id fleet.NodeID) *fleet.Removal {
	r := s.store.Removal(id)
	if r == nil || !s.sees(id) {
		return nil
	}
	shown := *r
	shown.ReplacedBy = s.mention(r.ReplacedBy)
	return &shown
}

// enrolled returns the visible hosts for lookups by name.
func (s *scope) enrolled() registry {
	return registry{
		scope:   s,
		list:    s.nodes,
		removal: s.removal,
		named:   func(name string) []*fleet.Node { return s.visible(s.store.NodesByName(name)) },
		node: func(id fleet.NodeID) *fleet.Node {
			if !s.sees(id) {
				return nil
			}
			return s.store.Node(id)
		},
	}
}

// seesActivation reports whether the hosts of an activation would be visible.
func (s *scope) seesActivation(a *fleet.Activation) bool {
	if a.Replaces != "" {
		return s.sees(a.Replaces)
	}
	return s.readable == nil || s.readable(&fleet.Node{Labels: a.Labels})
}
