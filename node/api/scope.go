package api

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/spec/policy"
	"fleet/node/trust/authz"
	"fleet/raftfsm/state"
)

// A scope is what one caller may read in one snapshot of the state. Handlers take hosts,
// commands and definitions from it instead of from the store.
type scope struct {
	store *state.Store
	trust *identity.Trust
	by    *fleet.Operator
	may   *policy.Permissions
	all   bool // the caller may read everything
}

// scopeIn returns the caller's scope in a snapshot of store.
func (c *call) scopeIn(store *state.Store) (*scope, error) {
	store = store.Snapshot()
	by, err := c.principal(store, c.caller)
	if err != nil {
		return nil, err
	}
	may := policy.Of(by)
	return &scope{store: store, trust: store.Trust(), by: by, may: may, all: may.Has(policy.ReadFleet)}, nil
}

// hostTest returns a test for the hosts on which the caller may do something.
func (s *scope) hostTest(r policy.Request) func(*fleet.Node) bool {
	permitted := s.may.Hosts(r)
	return func(n *fleet.Node) bool {
		return permitted(policy.Host{Labels: n.Labels, Voter: s.trust.HasVoter(n.ID)})
	}
}

// permitted removes the hosts on which the caller lacks a permission.
func (s *scope) permitted(nodes []*fleet.Node, p *fleet.NodePermission) ([]*fleet.Node, error) {
	if p == nil {
		return nodes, nil
	}
	if !authz.Grantable(p.Operation) || authz.IsUser(p.Operation) || policy.ScopeOf(p.Operation) != policy.OnHosts {
		return nil, fleet.Errorf(fleet.Invalid, "%.64q is not an operation on hosts", p.Operation)
	}
	r := policy.Request{Operation: p.Operation, Account: p.Account, Partial: true}
	if r.Document, _ = fleet.CutSelector(p.Document); r.Operation == policy.Read {
		r.Operation = policy.ReadHosts
	}
	permitted := s.hostTest(r)
	return slices.DeleteFunc(nodes, func(n *fleet.Node) bool { return !permitted(n) }), nil
}
