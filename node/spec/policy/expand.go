package policy

// This file expands a role's rule into permissions, each of which has one operation. A "limit" is a
// field of the rule that narrows it, such as Labels or Paths, and ScopeOf determines which limits
// apply to an operation. Operations also imply the reads that are needed to use them. For example,
//
//	{Operations: [StartSession], Labels: {role: web}, Accounts: [deploy]}
//
// gives ReadHosts on the web hosts, and StartSession on those hosts as deploy.

import (
	"slices"
	"strings"

	"fleet/node/fleet"
)

// add expands a rule into its operations and the reads that they imply.
func (p *Permissions) add(role string, r *fleet.AccessRule) {
	x := ruleExpander{
		into:            p,
		first:           len(p.list),
		role:            role,
		rule:            r,
		limited:         hasLimits(r),
		paths:           r.Paths,
		readsParameters: len(r.Paths) > 0,
	}
	if slices.Contains(r.Paths, "/") {
		x.paths = nil // all parameters
	}

	for _, word := range r.Operations {
		x.expand(word)
	}
	if x.readsParameters {
		x.put(permission{operation: ReadParameters, names: x.paths})
	}
}

// ruleExpander appends the permissions of one rule to a list. Their order determines which one a
// denial names.
type ruleExpander struct {
	into  *Permissions
	first int // index of the rule's first permission in into.list

	role    string
	rule    *fleet.AccessRule
	limited bool     // the rule has a limit of any kind
	paths   []string // nil if the rule covers all parameters

	readsParameters bool // the rule implies ReadParameters
}

// expand adds the permissions for one item of the rule's Operations, such as SendCommand or
// StartSession:deploy, which names an account.
//
// A rule with limits must not grant more than it appears to. For example, one that has only Labels
// does not allow changing every parameter: an operation on paths or names then needs its own limit.
func (x *ruleExpander) expand(word string) {
	operation, _, _ := strings.Cut(word, ":")

	switch ScopeOf(operation) {
	case OnHosts:
		if operation == Read && x.limited && !hasHostLimits(x.rule) {
			return // such a rule can read only parameters, not hosts
		}
		x.expandOnHosts(word)

	case OnPaths:
		if x.limited && len(x.rule.Paths) == 0 {
			return
		}
		one := permission{operation: operation, names: x.paths}
		if operation == DefineGrant {
			one.labels = x.rule.Labels
		}
		x.put(one)
		x.readsParameters = true

	case OnNames:
		if x.limited && len(x.rule.Prefixes) == 0 {
			return
		}
		x.put(permission{operation: operation, names: x.rule.Prefixes})
		if operation == "DefineDocument" {
			x.put(permission{operation: ReadDocuments})
		}

	case Delegating:
		// These pass on only what the operator has, so they need no limit of their own.
		x.put(permission{operation: operation})

	case FleetWide:
		if !x.limited {
			x.put(permission{operation: operation})
		}
	}
}

// These arguments of putOnHosts are empty lists, which impose no limit.
var (
	anyDocument []fleet.DocumentRule
	anyAccount  []string
)

// expandOnHosts adds an operation whose scope is OnHosts, and the reads that it implies.
func (x *ruleExpander) expandOnHosts(word string) {
	r := x.rule
	operation, account, oneAccount := strings.Cut(word, ":")

	x.putOnHosts(ReadHosts, anyDocument, anyAccount)
	switch operation {
	case Read:
		x.putCommandReads()
		if !x.limited {
			x.put(permission{operation: ReadFleet})
			x.readsParameters = true
		}

	case SendCommand:
		x.putOnHosts(operation, r.Documents, r.Accounts)
		x.putCommandReads()
		if len(r.Documents) == 0 {
			// The rule already allows any command, so a session adds nothing.
			x.putOnHosts(StartSession, anyDocument, r.Accounts)
		}
		if !x.limited {
			x.readsParameters = true
		}

	case CancelCommand:
		x.putOnHosts(operation, r.Documents, r.Accounts)
		x.putCommandReads()

	case StartSession:
		accounts := r.Accounts
		if oneAccount {
			accounts = []string{account}
		}
		x.putOnHosts(operation, anyDocument, accounts)

	case ReplaySession:
		x.putOnHosts(operation, anyDocument, r.Accounts)
		// A session is recorded as a command with its own document, so allow reading only those commands.
		x.putOnHosts(ReadCommands, onlySessions, r.Accounts)

	default:
		x.putOnHosts(operation, anyDocument, anyAccount)
	}
}

// putCommandReads allows reading the commands and documents that the rule covers.
func (x *ruleExpander) putCommandReads() {
	x.putOnHosts(ReadCommands, x.rule.Documents, x.rule.Accounts)
	x.put(permission{operation: ReadDocuments, documents: x.rule.Documents})
}

// putOnHosts allows an operation on the hosts that the rule selects, with only the given documents
// and accounts.
func (x *ruleExpander) putOnHosts(operation string, documents []fleet.DocumentRule, accounts []string) {
	one := permission{
		operation: operation,
		labels:    x.rule.Labels,
		voters:    x.rule.Voters || len(x.rule.Labels) == 0,
		documents: documents,
		accounts:  accounts,
	}
	if operation == StartSession {
		one.tunnels = x.rule.Tunnels
	}
	if one.isPersonal() {
		one.groups = x.rule.Groups
	}
	x.put(one)
}

// put appends a permission, unless the rule has already produced it. Most operations imply the
// same reads, and Lacks is quadratic in the length of the list.
func (x *ruleExpander) put(one permission) {
	for i := x.first; i < len(x.into.list); i++ {
		if x.into.list[i].duplicates(&one) {
			return
		}
	}
	one.role = x.role
	one.rule = x.rule
	x.into.list = append(x.into.list, one)
}

// duplicates reports whether two permissions of one rule are equal. Within a rule, the limits that
// it does not compare follow from the operation.
func (p *permission) duplicates(other *permission) bool {
	if p.operation != other.operation || !slices.Equal(p.accounts, other.accounts) {
		return false
	}
	if len(p.documents) != len(other.documents) {
		return false
	}
	// A list is either the rule's own or onlySessions, so comparing addresses is enough.
	return len(p.documents) == 0 || &p.documents[0] == &other.documents[0]
}

func hasLimits(r *fleet.AccessRule) bool {
	return hasHostLimits(r) || len(r.Paths)+len(r.Prefixes) > 0
}

func hasHostLimits(r *fleet.AccessRule) bool {
	return len(r.Labels)+len(r.Documents)+len(r.Accounts)+len(r.Tunnels) > 0
}
