// Package authz decides whether an operator may perform an operation, based on the table in
// node/trust/ops. Every API endpoint (node/api) and the only writer (node/cluster/statewriter) use
// the same function, so no path can skip the check. raftfsm independently repeats the checks
// for log entries, because it must not trust the proposer.
//
// Invariants: an operation that is not in the table is always denied. A signed or guarded
// operation requires its own name, or "*", in the operator's permissions. A content operation
// requires the permission for the signed operation that it supports. A read requires only that
// the operator exists. Local-socket operations are never served to operators, and vice versa.
package authz

import (
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
)

// All is the permission that allows every signed operation.
const All = ops.Everything

// ReadOnly is the permission of an operator who may only read. It is a placeholder: every
// operator may read, but a permission list cannot be empty.
const ReadOnly = "Read"

// Grantable reports whether a permission can be granted to an operator.
func Grantable(permission string) bool {
	switch permission {
	case All, ReadOnly, policy.ActAs, policy.ChangeAccessLabels:
		return true
	case ops.ApplyChange.Name:
		return false
	}
	if IsUser(permission) {
		return true
	}

	// An operation that requires all permissions cannot be granted on its own.
	op, ok := ops.Lookup(permission)
	return ok && op.Class.Granted() && op.Permission != All
}

// startSession is the permission to open sessions as any user. "StartSession:USER" permits
// only that user.
const startSession = "StartSession"

// IsUser reports whether a permission has the form "StartSession:USER".
func IsUser(permission string) bool {
	user, ok := strings.CutPrefix(permission, startSession+":")
	return ok && user != ""
}

// Allowed returns nil if operator may perform the operation. Otherwise the error is of kind
// Denied, or NotFound for an unknown operation. The caller must have authenticated the
// operator. Role scopes are not checked here: Apply checks them for changes, and node/api/scope for
// reads.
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
		may := policy.Of(&operator)
		if mayAttempt(may, op) {
			return nil
		}
		need := policy.Request{Operation: op.Permission, Partial: true}
		if may.Requestable(need) != "" {
			return may.Check(need) // its hint explains how to ask for the role
		}
		return denial(&operator, op)
	default:
		return fleet.Errorf(fleet.Denied, "%s is only available on the local socket", op.Name)
	}
}

// denial explains why an operator may not perform an operation at all.
func denial(operator *fleet.Operator, op ops.Operation) error {
	cause := fleet.MissingPermission.For(op.Name)
	isLease := operator.Parent != ""

	switch {
	case isLease && policy.ScopeOf(op.Name) == policy.Delegating:
		return fleet.Errorf(fleet.Denied, "%s may not %s: a lease cannot change operators, roles or leases", operator.Name, op.Name).
			Because(cause).
			WithHint("use an operator's key")
	case op.Permission == All:
		return fleet.Errorf(fleet.Denied, "operator %s may not %s: that requires all permissions", operator.Name, op.Name).
			Because(cause)
	}
	return fleet.Errorf(fleet.Denied, "operator %s may not %s", operator.Name, op.Name).
		Because(cause).
		WithHint("ask an authorized operator to grant you the %s permission", op.Permission)
}

// mayAttempt reports whether the permissions allow an operation on at least one resource.
func mayAttempt(may *policy.Permissions, op ops.Operation) bool {
	switch op.Name {
	case policy.SendCommand: // a session is a command
		return may.Has(op.Name) || may.Has(startSession)
	case policy.CancelCommand: // operators can always cancel their own commands
		return may.Has(op.Name) || may.Has(policy.SendCommand) || may.Has(startSession)
	case policy.SignalExecution, ops.RevokeLease.Name: // everyone can be an approver, and revoke their own lease
		return true
	case ops.ApplyChange.Name: // each of its parts is authorized on its own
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
	for _, document := range []string{"Fleet-Copy", "Fleet-Collect", "Fleet-StoreFiles"} {
		need := policy.Request{Operation: policy.SendCommand, Host: host, Account: "root", Document: document, Partial: true}
		if may.Allows(need) {
			return true
		}
	}
	return false
}
