// Package authz decides whether an operator may do an operation. It is one
// function over the table in node/trust/ops, used by every front door (node/api) and by the only
// writer (node/cluster/control), so that no second path to the same power can lack the
// check; raftfsm repeats the part that a log entry needs, on its own, because
// it must not trust whoever proposed.
//
// Invariants: an operation that is not in the table is allowed to nobody; a
// signed or guarded operation needs its own name (or "*") in the operator's
// row, content the name of the signed operation that it is for; a read needs a
// row; what the local socket serves is never served to operators, nor
// the other way round.
package authz

import (
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
)

// All is the word in an operator's row that allows every signed operation.
const All = ops.Everything

// ReadOnly is the word in the row of an operator who may read and nothing else: a row is
// never empty, and every operator may read.
const ReadOnly = "Read"

// Grantable reports whether a word may stand in an operator's row.
func Grantable(word string) bool {
	op, ok := ops.Lookup(word)
	return word == All || word == ReadOnly || word == policy.ActAs || word == policy.ChangeAccessLabels || IsUser(word) || ok && op.Class.Granted() && op.Permission != All
}

// startSession is the right to open sessions as any user of a host. With a colon and
// a user's name it is the right to open them as that one.
const startSession = "StartSession"

// IsUser reports whether a word of an operator's row names a user of hosts whom he
// may take in sessions.
func IsUser(word string) bool {
	user, ok := strings.CutPrefix(word, startSession+":")
	return ok && user != ""
}

// Allowed reports whether the operator of this row may do the operation: nil,
// or an error of kind Denied (NotFound for an operation that there is not).
// The caller has verified that the operator made the request. The limits of roles
// are not checked here: the log checks them for changes, and node/api for reads.
func Allowed(operator fleet.Operator, operation string) error {
	op, ok := ops.Lookup(operation)
	if !ok {
		return fleet.Errorf(fleet.NotFound, "there is no operation %.64q", operation).Because(fleet.UnknownOperation)
	}
	if operator.Name == "" {
		return fleet.Errorf(fleet.Denied, "%s requires an operator credential", op.Name)
	}
	switch op.Class {
	case ops.Read:
		return nil
	case ops.Signed, ops.Guarded, ops.Content:
		if mayAttempt(policy.Of(&operator), op) {
			return nil
		}
		if may := policy.Of(&operator); may.Requestable(policy.Request{Operation: op.Permission, Partial: true}) != "" {
			return may.Check(policy.Request{Operation: op.Permission, Partial: true})
		}
		if operator.Parent != "" && policy.ScopeOf(op.Name) == policy.Delegating {
			return fleet.Errorf(fleet.Denied, "%s may not %s: a lease cannot change operators, roles or leases", operator.Name, op.Name).Because(fleet.MissingPermission.For(op.Name)).WithHint("use an operator's key")
		}
		if op.Permission == All {
			return fleet.Errorf(fleet.Denied, "operator %s may not %s: that requires all permissions", operator.Name, op.Name).Because(fleet.MissingPermission.For(op.Name))
		}
		return fleet.Errorf(fleet.Denied, "operator %s may not %s", operator.Name, op.Name).Because(fleet.MissingPermission.For(op.Name)).
			WithHint("ask an authorized operator to grant you the %s permission", op.Permission)
	default:
		return fleet.Errorf(fleet.Denied, "%s is only available on the local socket", op.Name)
	}
}

// mayAttempt reports whether permissions allow an operation on anything.
func mayAttempt(may *policy.Permissions, op ops.Operation) bool {
	switch op.Name {
	case policy.SendCommand: // a session is a command
		return may.Has(op.Name) || may.Has(startSession)
	case policy.CancelCommand: // everyone can cancel their own
		return may.Has(op.Name) || may.Has(policy.SendCommand) || may.Has(startSession)
	case policy.SignalExecution, ops.RevokeLease.Name: // everyone can be an approver, and revoke their own lease
		return true
	case startSession:
		return may.Has(op.Name) || MayCopy(may, nil)
	case ops.PutProgram.Name:
		return may.Allows(policy.Request{Operation: policy.SendCommand, Document: "Fleet-Upgrade", Partial: true})
	}
	return may.Has(op.Permission)
}

// MayCopy reports whether permissions allow copying files to or from a host, or some host if it
// is nil. Voters then relay a connection to it, as they do for a session.
func MayCopy(may *policy.Permissions, host *policy.Host) bool {
	return slices.ContainsFunc([]string{"Fleet-Copy", "Fleet-Collect"}, func(document string) bool {
		return may.Allows(policy.Request{Operation: policy.SendCommand, Host: host, Account: "root", Document: document, Partial: true})
	})
}
