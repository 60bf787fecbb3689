package scope

import (
	"cmp"
	"fmt"
	"iter"
	"slices"

	"fleet/node/api/paging"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/node/ssm"
)

// NoHost is the denial for a host that is hidden or does not exist.
func (s *Scope) NoHost(name string) *fleet.Error {
	return s.Outside(fmt.Sprintf("host %.80q", name), policy.ReadHosts)
}

// HostTest returns a predicate for the hosts on which the caller is allowed r.
func (s *Scope) HostTest(r policy.Request) func(*fleet.Node) bool {
	permitted := s.May.Hosts(r)
	return func(n *fleet.Node) bool {
		return permitted(policy.Host{Labels: n.Labels, Voter: s.trust.HasVoter(n.ID)})
	}
}

// Row returns an enrolled or removed host, even a hidden one. An unknown host has no labels.
func (s *Scope) Row(id fleet.NodeID) *fleet.Node {
	if n := s.Store.Node(id); n != nil {
		return n
	}
	if r := s.Store.Removal(id); r != nil {
		return &r.Node
	}
	return &fleet.Node{ID: id}
}

// SeesAllHosts reports whether the caller may read every host.
func (s *Scope) SeesAllHosts() bool { return s.readable == nil }

// Sees reports whether the caller may read a host. To a caller who may not read all
// hosts, one that does not exist is hidden.
func (s *Scope) Sees(id fleet.NodeID) bool { return s.SeesAllHosts() || s.readable(s.Row(id)) }

// Mention returns the ID of a host that another record refers to, or "" if it is hidden.
func (s *Scope) Mention(id fleet.NodeID) fleet.NodeID {
	if id == "" || s.Sees(id) {
		return id
	}
	return ""
}

// VoterName returns the name of a voter, or its ID if it is hidden. The IDs are in
// trust.json, which every client needs.
func (s *Scope) VoterName(n *fleet.Node) string {
	if s.Sees(n.ID) {
		return n.Name
	}
	return string(n.ID)
}

// ExcludedVoters returns the hosts that are hidden only because they are voters. They have the
// labels of one of the caller's roles, so the caller would take them for their own.
func (s *Scope) ExcludedVoters() (voters []*fleet.Node) {
	if s.SeesAllHosts() {
		return nil
	}

	permitted := s.May.Hosts(policy.Request{Operation: policy.ReadHosts})
	for _, id := range s.trust.VoterIDs() {
		if n := s.Row(id); !s.readable(n) && permitted(policy.Host{Labels: n.Labels}) {
			voters = append(voters, n)
		}
	}
	return voters
}

// filterVisibleNodes removes the hidden hosts from nodes.
func (s *Scope) filterVisibleNodes(nodes []*fleet.Node) []*fleet.Node {
	if s.SeesAllHosts() {
		return nodes
	}
	return slices.DeleteFunc(nodes, func(n *fleet.Node) bool { return !s.readable(n) })
}

// Nodes returns the visible hosts, by ID.
func (s *Scope) Nodes() []*fleet.Node { return s.filterVisibleNodes(s.Store.Nodes()) }

// PageOfNodes returns a page of the visible hosts that keep accepts. It tests only as many
// as the page needs, so that listing all pages tests each host once. nodes yields at least the
// candidates whose IDs sort after its argument, in order.
func (s *Scope) PageOfNodes(nodes func(after string) iter.Seq[*fleet.Node], token string, size int,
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
		hidden := !s.SeesAllHosts() && !s.readable(n)
		if hidden || !keep(n) {
			continue
		}

		kept = append(kept, n)
		if len(kept) > size {
			break // the extra host tells paging.Of that there is a next page
		}
	}
	return paging.Of(kept, nodeKey, "", size)
}

// Removal returns the record of a visible removed host, or nil.
func (s *Scope) Removal(id fleet.NodeID) *fleet.Removal {
	r := s.Store.Removal(id)
	if r == nil || !s.Sees(id) {
		return nil
	}
	shown := *r
	shown.ReplacedBy = s.Mention(r.ReplacedBy)
	return &shown
}

// SeesActivation reports whether the hosts of an activation would be visible.
func (s *Scope) SeesActivation(a *fleet.Activation) bool {
	if a.Replaces != "" {
		return s.Sees(a.Replaces)
	}
	return s.SeesAllHosts() || s.readable(&fleet.Node{Labels: a.Labels})
}

func nodeKey(n *fleet.Node) string { return string(n.ID) }

// EnrolledHost returns a visible host by its ID.
func (s *Scope) EnrolledHost(id fleet.NodeID) (*fleet.Node, error) {
	if !s.Sees(id) {
		return nil, s.NoHost(string(id))
	}
	if n := s.Store.Node(id); n != nil {
		return n, nil
	}
	return nil, fleet.Errorf(fleet.NotFound, "host %.40q not found", id)
}

// ParseInstance parses the ID of a current or removed node. Command results remain readable
// after a host is removed.
func (s *Scope) ParseInstance(text string) (fleet.NodeID, error) {
	id, err := fleet.ParseNodeID(text)
	if err != nil {
		return "", fleet.CodeErrorf(fleet.Invalid, ssm.InvalidInstanceId, "%v", err)
	}
	if !s.Sees(id) {
		return "", s.NoHost(text)
	}
	if s.Store.Node(id) == nil && s.Store.Removal(id) == nil {
		return "", fleet.CodeErrorf(fleet.NotFound, ssm.InvalidInstanceId, "host %s not found", id).
			WithHint("list them with: fleet node ls")
	}
	return id, nil
}

// VisibleNames returns the sorted names of those hosts that the caller may read.
func (s *Scope) VisibleNames(ids []fleet.NodeID) []string {
	var names []string
	for _, id := range ids {
		if s.Sees(id) {
			names = append(names, cmp.Or(s.Row(id).Name, string(id)))
		}
	}
	slices.Sort(names)
	return names
}
