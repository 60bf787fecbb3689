// Package policy decides what the roles of an operator allow.
//
// A role has rules. A rule lists operations, and can limit them, for example to the hosts with
// role=web. Of expands the rules into a flat list of permissions, each with one operation and the
// limits that apply to it. A rule with SendCommand also gives ReadHosts and ReadCommands on the same
// hosts. A lease is temporary access, which has permissions like an operator.
//
// There are no deny rules, and rules match only by equality or prefix. Checking that operators
// grant only permissions that they hold is therefore a subset test (Permissions.Lacks), and a
// decision needs no state beyond the request and the host's labels.
//
// Voters call this package while they apply the log, so its decisions are part of feature
// level 5. After that level is released, a different decision needs a new level.
package policy

import (
	"slices"
	"strings"

	"fleet/node/fleet"
)

// Operations that this package treats individually.
const (
	All           = "*"
	Read          = "Read"
	SendCommand   = "SendCommand"
	StartSession  = "StartSession"
	CancelCommand = "CancelCommand"
	ReplaySession = "ReplaySession"
	AddTags       = "AddTagsToResource"
	RemoveTags    = "RemoveTagsFromResource"

	// DefineGrant is limited by a rule's Paths. The rule's Labels limit which hosts the grant can
	// give access to.
	DefineGrant = "DefineGrant"

	// These are limited by Prefixes. SignalExecution permits starting and stopping windows and
	// the rollouts of associations, which run with their owner's permissions.
	DefineWindow      = "DefineWindow"
	DefineAssociation = "DefineAssociation"
	DefineRunbook     = "DefineRunbook"
	SignalExecution   = "SignalExecution"

	// DefineNotification is limited by Prefixes.
	DefineNotification = "DefineNotification"

	// DefinePackage is limited by Prefixes from feature level 8; see ParseAtLevel7.
	DefinePackage = "DefinePackage"

	// ActAs permits making a service account the owner of an object.
	ActAs = "ActAs"

	// ChangeAccessLabels permits setting and removing the label keys that roles use.
	ChangeAccessLabels = "ChangeAccessLabels"
)

// Read operations. Rules cannot list them; they are implied by other operations.
const (
	ReadHosts      = "ReadHosts"      // hosts, their inventory and their activations
	ReadCommands   = "ReadCommands"   // commands and sessions of other operators, without their output
	ReadDocuments  = "ReadDocuments"  // stored documents
	ReadParameters = "ReadParameters" // parameters without secret values, and grants
	ReadFleet      = "ReadFleet"      // everything else, such as operators, roles and backup schedules
)

// A Scope determines which limits of a rule apply to an operation.
type Scope uint8

// Scopes.
const (
	FleetWide  Scope = iota // no limits apply; only a rule without limits allows it
	OnHosts                 // limited by Labels, and for commands also by Documents and Accounts
	OnPaths                 // limited by Paths
	OnNames                 // limited by Prefixes
	Delegating              // no limits apply; it can pass on only the operator's own permissions
)

// ScopeOf returns the scope of an operation.
func ScopeOf(operation string) Scope {
	operation, _, _ = strings.Cut(operation, ":") // drop the account in StartSession:deploy
	switch operation {
	case Read, ReadHosts, ReadCommands, SendCommand, StartSession, CancelCommand, ReplaySession, AddTags, RemoveTags,
		"RenameNode", "DeregisterManagedInstance", "CreateActivation", "DeleteActivation":
		return OnHosts
	case ReadParameters, "GetSecrets", "DefineParameter", DefineGrant:
		return OnPaths
	case "PutTarget", "DeleteTarget", "DefineDocument", "DefineComplianceRule",
		DefineWindow, DefineAssociation, DefineRunbook, SignalExecution, DefineNotification, DefinePackage:
		return OnNames
	case ActAs, "CreateLease", "RevokeLease", "CreateOperator", "PutOperator", "DeleteOperator", "DefineRole":
		return Delegating
	}
	return FleetWide
}

// scopeAtLevel7 is ScopeOf as release 0.5.0 has it.
func scopeAtLevel7(operation string) Scope {
	if operation == DefinePackage {
		return FleetWide
	}
	return ScopeOf(operation)
}

// permission is one operation with the limits that apply to it. An empty limit
// allows everything.
type permission struct {
	operation string
	labels    map[string]string
	voters    bool // it also applies to voters, which a rule with labels excludes by default
	documents []fleet.DocumentRule
	accounts  []string
	names     []string // paths or prefixes
	tunnels   []string // if set, a session can only forward connections to these
	groups    []string // of the personal account; unlike the limits, an empty list gives none

	// The source of the permission, for explaining a decision.
	role string
	rule *fleet.AccessRule
}

// Permissions is everything that one operator or lease may do.
type Permissions struct {
	operator fleet.OperatorName
	all      bool // the operator has the permission "*"
	list     []permission

	locked []permission // permissions of roles that require approval
	lease  bool         // the holder is a lease
}

// Of returns the permissions of an operator whose roles have been resolved.
func Of(o *fleet.Operator) *Permissions {
	p := &Permissions{operator: o.Name, all: slices.Contains(o.May, All), lease: o.Parent != ""}
	if !o.Limited() {
		// The operator lists operations in May. Those have no limits, and include all reads.
		operations := append(slices.Clip(o.May), Read)
		if slices.Contains(o.May, AddTags) || slices.Contains(o.May, RemoveTags) {
			operations = append(operations, ChangeAccessLabels)
		}
		const noRole = ""
		p.add(noRole, &fleet.AccessRule{Operations: operations})
		return p
	}

	for _, role := range o.Held {
		from := len(p.list)
		for i := range role.Rules {
			p.add(role.Name, &role.Rules[i])
		}
		if role.Approvers != nil {
			p.requireApprovalFrom(from)
		}
	}
	return p
}

// OfRules returns the permissions that a role with these rules gives.
func OfRules(rules []fleet.AccessRule) *Permissions {
	return Of(&fleet.Operator{Held: []fleet.HeldRole{{Rules: rules}}})
}

// Has reports whether the operation is allowed anywhere.
func (p *Permissions) Has(operation string) bool {
	return p.all || slices.ContainsFunc(p.list, func(one permission) bool { return one.operation == operation })
}

// DeniedToLeases reports whether a lease is denied an operation, whatever its roles allow. login
// means that the lease comes from single sign-on. Such a lease can still revoke leases.
func DeniedToLeases(operation string, login bool) bool {
	switch operation {
	case ActAs:
		return false
	case "RevokeLease":
		return !login
	}
	return ScopeOf(operation) == Delegating
}
