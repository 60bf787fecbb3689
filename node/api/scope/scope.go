// Package scope decides what a caller's roles let them read.
//
// The API's handlers take hosts, commands, definitions and events from a Scope instead of from the
// store. A hidden object must look the same as a missing one, in results and in errors. Roles also
// limit changes, but raftfsm checks those when it applies them.
package scope

import (
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/spec/policy"
	"fleet/node/trust/authz"
	"fleet/node/trust/ops"
	"fleet/raftfsm/state"
)

// A Scope is what one caller may read in one state. Its fields are read-only, and it is not safe
// for concurrent use.
type Scope struct {
	Store *state.Store        // the whole state, including what is hidden
	By    *fleet.Operator     // the caller
	May   *policy.Permissions // the caller's permissions
	All   bool                // the caller may read everything except output

	trust        *identity.Trust
	readable     func(*fleet.Node) bool // nil if the caller may read all hosts
	commandTests map[commandKind]func(fleet.NodeID) bool

	allOutput        bool // see ReadsAllOutput
	outputTests      map[fleet.CommandID]outputTest
	associationTests map[associationVersion]outputTest
	runOutputs       map[string]runOutput // by the ID of the outermost run
}

// New returns the scope of a principal in a state.
func New(store *state.Store, by *fleet.Operator) *Scope {
	s := Unlimited(store)
	s.trust, s.By, s.May = store.Trust(), by, policy.Of(by)
	s.All = s.May.Has(policy.ReadFleet)
	s.allOutput = readsAllOutput(s.May)
	if !s.All && !s.May.Unlimited(policy.ReadHosts) {
		s.readable = s.HostTest(policy.Request{Operation: policy.ReadHosts})
	}
	return s
}

// Unlimited returns the scope in which the agent computes the warnings of the whole fleet. It has
// no principal, so By and May are nil. It has no output, because any reader can see the warnings.
func Unlimited(store *state.Store) *Scope {
	return &Scope{
		Store:            store,
		All:              true,
		outputTests:      map[fleet.CommandID]outputTest{},
		associationTests: map[associationVersion]outputTest{},
		runOutputs:       map[string]runOutput{},
	}
}

// HasAny reports whether the caller is allowed one of the operations anywhere.
func (s *Scope) HasAny(operations ...string) bool {
	return slices.ContainsFunc(operations, func(name string) bool { return authz.Allowed(*s.By, name) == nil })
}

// Require permits the named read if the caller may read everything or is allowed one of the
// operations.
func (s *Scope) Require(read string, operations ...string) error {
	if s.All || s.HasAny(operations...) {
		return nil
	}

	var permissions []string
	for _, name := range operations {
		op, _ := ops.Lookup(name)
		permissions = append(permissions, op.Permission)
	}
	return policy.Denied("operator %q may not %s: that requires Read without limits, or %s",
		s.By.Name, read, strings.Join(permissions, " or "))
}

// Outside returns the denial for an object outside the caller's read permission. It does not
// reveal whether the object exists.
func (s *Scope) Outside(what, read string) *fleet.Error {
	allowed := "do not allow reading it"
	if extent := s.May.Extent(read); extent != "" {
		allowed = "allow reading " + extent
	}
	return fleet.CodeErrorf(fleet.Denied, "AccessDeniedException",
		"%s is not within the roles of operator %q, which %s", what, s.By.Name, allowed).
		WithHint("show your permissions with: fleet whoami")
}

// HiddenName replaces the name of a dependent that the caller may not read. The dependent is
// still listed, so that the caller knows that something would stop working.
const HiddenName = "(outside your roles)"
