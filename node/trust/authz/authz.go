// Package authz decides whether an operator may do an operation. It is one
// table and one function, used by every front door (node/api) and by the only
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
)

// Class is what a caller must bring for an operation.
type Class uint8

// Classes. The zero value is none of them, so that a forgotten one allows nothing.
const (
	Signed  Class = iota + 1 // a proof of its own, over the exact body
	Read                     // a connection that an operator proved
	Guarded                  // a read that is granted by name: it gives more than who runs commands needs
	Local                    // only the local socket, by its file permissions
	Content                  // a connection that an operator proved, and the permission: it decides nothing
)

var classNames = map[Class]string{Signed: "signed", Read: "read", Guarded: "guarded", Local: "local", Content: "content"}

// Granted reports whether an operator may do operations of the class only if
// his row says so.
func (c Class) Granted() bool { return c == Signed || c == Guarded }

func (c Class) String() string { return classNames[c] }

// All is the word in an operator's row that allows every signed operation.
const All = "*"

// ReadOnly is the word in the row of an operator who may read and nothing else: a row is
// never empty, and every operator may read.
const ReadOnly = "Read"

// Grantable reports whether a word may stand in an operator's row.
func Grantable(word string) bool {
	op, ok := Lookup(word)
	return word == All || word == ReadOnly || word == policy.ActAs || word == policy.ChangeAccessLabels || IsUser(word) || ok && op.Class.Granted() && op.Permission != All
}

// Operation is one row of the table.
type Operation struct {
	Name  string
	Class Class

	// Permission is the word that an operator's row must hold for a signed or
	// guarded operation. For a read it is the word that policies will narrow by.
	Permission string
}

// Operations is the table.
var Operations = []Operation{
	{"CreateActivation", Signed, "CreateActivation"},
	{"DeleteActivation", Signed, "DeleteActivation"},
	{"AddTagsToResource", Signed, "AddTagsToResource"},
	{"RemoveTagsFromResource", Signed, "RemoveTagsFromResource"},
	{"DeregisterManagedInstance", Signed, "DeregisterManagedInstance"},
	{"RenameNode", Signed, "RenameNode"},
	{"SendCommand", Signed, "SendCommand"},
	{"CancelCommand", Signed, "CancelCommand"},
	{"PutTarget", Signed, "PutTarget"},
	{"DeleteTarget", Signed, "DeleteTarget"},
	{"ScheduleBackup", Signed, "ScheduleBackup"},
	{"ChangeQuorum", Signed, "ChangeQuorum"},
	{"CreateOperator", Signed, "CreateOperator"},
	{"DeleteOperator", Signed, "DeleteOperator"},
	{"PutOperator", Signed, "PutOperator"},
	{"RotateGossipKey", Signed, "RotateGossipKey"},
	{"RotateSecretKey", Signed, "RotateSecretKey"},
	{"ResumeAutomation", Signed, All},
	{"DefineDocument", Signed, "DefineDocument"},
	{"DefineParameter", Signed, "DefineParameter"},
	{"DefineGrant", Signed, "DefineGrant"},
	{"DefineComplianceRule", Signed, "DefineComplianceRule"},
	{"DefineBaseline", Signed, "DefineBaseline"},
	{"DefineRole", Signed, "DefineRole"},
	{"DefineWindow", Signed, "DefineWindow"},
	{"DefineAssociation", Signed, "DefineAssociation"},
	{"DefineRunbook", Signed, "DefineRunbook"},
	{"DefineNotification", Signed, "DefineNotification"},
	{"DefineRecordingPolicy", Signed, "DefineRecordingPolicy"},
	{"DefineFreeze", Signed, "DefineFreeze"},
	{"DefineIdentityProvider", Signed, All}, // a provider can give any role to anyone
	{"SignalExecution", Signed, "SignalExecution"},
	{"CreateLease", Signed, "CreateLease"},
	{"RevokeLease", Signed, "RevokeLease"},

	{"GetCallerIdentity", Read, "GetCallerIdentity"},
	{"DescribeInstanceInformation", Read, "DescribeNodes"},
	{"DescribeNodes", Read, "DescribeNodes"},
	{"ListTagsForResource", Read, "DescribeNodes"},
	{"DescribeActivations", Read, "DescribeActivations"},
	{"DescribeOperators", Read, "DescribeOperators"},
	{"DescribeLeases", Read, "DescribeOperators"},
	{"PlanLogin", Read, "DescribeOperators"},
	{"DescribeDependents", Read, "DescribeOperators"},
	{"CheckAccess", Read, "DescribeOperators"},
	{"DescribeTargets", Read, "DescribeNodes"},
	{"DescribeDefinitions", Read, "DescribeDefinitions"},
	{"DescribeWindows", Read, "DescribeDefinitions"},
	{"DescribeRunbooks", Read, "DescribeDefinitions"},
	{"DescribeAssociations", Read, "DescribeDefinitions"},
	{"DescribeAssociationHosts", Read, "DescribeDefinitions"},
	{"DescribeAssociationRuns", Read, "GetCommandOutput"},
	{"DescribeExecutions", Read, "ListCommands"},
	{"DescribePatchRuns", Read, "ListCommands"},
	{"ListCommands", Read, "ListCommands"},
	{"ListCommandInvocations", Read, "ListCommands"},
	{"ListSessionSummaries", Read, "ListCommands"},
	{"GetCommandInvocation", Read, "GetCommandOutput"},
	{"GetCommandOutput", Read, "GetCommandOutput"},
	{"WatchCommand", Read, "GetCommandOutput"},
	{"DescribeNotifications", Read, "DescribeDefinitions"},
	{"ListEvents", Read, "ListEvents"},
	{"ListAudit", Read, "ListAudit"},
	{"ExportAudit", Read, "ListAudit"},
	{"VerifyAudit", Read, "ListAudit"},
	{"QueryInventory", Read, "QueryInventory"},
	{"DescribeQuorum", Read, "DescribeQuorum"},
	{"DescribeGossipKey", Read, "DescribeQuorum"},
	{"DescribeSecretKey", Read, "DescribeQuorum"},
	{"DescribeBackupSchedules", Read, "DescribeQuorum"},
	{"GetStatus", Read, "DescribeQuorum"},
	{"GetTrust", Read, "DescribeQuorum"},
	{"DescribeRootKey", Read, "DescribeQuorum"},
	{"PlanResume", Read, "DescribeDefinitions"},
	{"GetCandidate", Read, "DescribeQuorum"},

	{"CreateBackup", Guarded, "CreateBackup"},
	{"GetSecrets", Guarded, "GetSecrets"},

	// The way to a host for a session, which is a command: see Allowed.
	{startSession, Guarded, startSession},
	{"ReplaySession", Guarded, "ReplaySession"},

	// A program that a command may name later. Who may not send the command has
	// no use for it, and shall not fill the disks of the quorum.
	{"DescribeProgram", Read, "DescribeNodes"},
	{"PutProgram", Content, "SendCommand"},

	// It makes hosts work, as a command does.
	{"CollectInventory", Content, "SendCommand"},

	// It makes the leader connect to the sink.
	{"TestNotification", Content, "DefineNotification"},

	{"LocalStatus", Local, "LocalStatus"},
	{"LocalNodes", Local, "LocalNodes"},
	{"LocalTrust", Local, "LocalStatus"},
	{"LocalHealth", Local, "LocalHealth"},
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

var byName = func() map[string]Operation {
	m := make(map[string]Operation, len(Operations))
	for _, op := range Operations {
		m[op.Name] = op
	}
	return m
}()

// Lookup finds an operation by its exact name.
func Lookup(name string) (Operation, bool) {
	op, ok := byName[name]
	return op, ok
}

// Allowed reports whether the operator of this row may do the operation: nil,
// or an error of kind Denied (NotFound for an operation that there is not).
// The caller has verified that the operator made the request. The limits of roles
// are not checked here: the log checks them for changes, and node/api for reads.
func Allowed(operator fleet.Operator, operation string) error {
	op, ok := byName[operation]
	if !ok {
		return fleet.Errorf(fleet.NotFound, "there is no operation %.64q", operation)
	}
	if operator.Name == "" {
		return fleet.Errorf(fleet.Denied, "%s requires an operator credential", op.Name)
	}
	switch op.Class {
	case Read:
		return nil
	case Signed, Guarded, Content:
		if mayAttempt(policy.Of(&operator), op) {
			return nil
		}
		if may := policy.Of(&operator); may.Requestable(policy.Request{Operation: op.Permission, Partial: true}) != "" {
			return may.Check(policy.Request{Operation: op.Permission, Partial: true})
		}
		if operator.Parent != "" && policy.ScopeOf(op.Name) == policy.Delegating {
			return fleet.Errorf(fleet.Denied, "%s may not %s: a lease cannot change operators, roles or leases", operator.Name, op.Name).WithHint("use an operator's key")
		}
		if op.Permission == All {
			return fleet.Errorf(fleet.Denied, "operator %s may not %s: that requires all permissions", operator.Name, op.Name)
		}
		return fleet.Errorf(fleet.Denied, "operator %s may not %s", operator.Name, op.Name).
			WithHint("ask an authorized operator to grant you the %s permission", op.Permission)
	default:
		return fleet.Errorf(fleet.Denied, "%s is only available on the local socket", op.Name)
	}
}

// mayAttempt reports whether permissions allow an operation on anything.
func mayAttempt(may *policy.Permissions, op Operation) bool {
	switch op.Name {
	case policy.SendCommand: // a session is a command
		return may.Has(op.Name) || may.Has(startSession)
	case policy.CancelCommand: // everyone can cancel their own
		return may.Has(op.Name) || may.Has(policy.SendCommand) || may.Has(startSession)
	case policy.SignalExecution, "RevokeLease": // everyone can be an approver, and revoke their own lease
		return true
	case startSession:
		return may.Has(op.Name) || MayCopy(may, nil)
	case "PutProgram":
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
