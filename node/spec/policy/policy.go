// Package policy decides what the roles of an operator allow.
//
// There are no deny rules, and rules match only by equality or prefix. Checking that operators
// grant only permissions that they hold is therefore a subset test (Permissions.Lacks), and a
// decision needs no state beyond the request and the host's labels.
//
// Voters call this package while they apply the log, so its decisions are part of feature
// level 5. After that level is released, a different decision needs a new level.
package policy

import (
	"maps"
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

	// ActAs permits making a service account the owner of an object.
	ActAs = "ActAs"

	// ChangeAccessLabels permits setting and removing the label keys that roles use.
	ChangeAccessLabels = "ChangeAccessLabels"
)

// Read operations. Rules cannot list them; they are implied by other operations.
const (
	ReadHosts      = "ReadHosts"      // hosts, their inventory and their activations
	ReadCommands   = "ReadCommands"   // commands, output and sessions of other operators
	ReadDocuments  = "ReadDocuments"  // stored documents
	ReadParameters = "ReadParameters" // parameters without secret values, and grants
	ReadFleet      = "ReadFleet"      // everything else, such as operators, roles and backup schedules
)

// readObjects describes each read operation for use in messages, because users never see the
// internal names.
var readObjects = map[string]string{
	ReadHosts: "hosts", ReadCommands: "commands", ReadDocuments: "documents", ReadParameters: "parameters", ReadFleet: "the whole fleet",
}

const toRead = "permission to read "

// A Scope says which limits of a rule apply to an operation.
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
	operation, _, _ = strings.Cut(operation, ":")
	switch operation {
	case Read, ReadHosts, ReadCommands, SendCommand, StartSession, CancelCommand, ReplaySession, AddTags, RemoveTags,
		"RenameNode", "DeregisterManagedInstance", "CreateActivation", "DeleteActivation":
		return OnHosts
	case ReadParameters, "GetSecrets", "DefineParameter", DefineGrant:
		return OnPaths
	case "PutTarget", "DeleteTarget", "DefineDocument", "DefineComplianceRule", DefineWindow, DefineAssociation, DefineRunbook, SignalExecution, DefineNotification:
		return OnNames
	case ActAs, "CreateLease", "RevokeLease", "CreateOperator", "PutOperator", "DeleteOperator", "DefineRole":
		return Delegating
	}
	return FleetWide
}

// permission is one operation with the limits that apply to it. An empty limit
// allows everything.
type permission struct {
	operation string
	labels    map[string]string
	voters    bool
	documents []fleet.DocumentRule
	accounts  []string
	names     []string // paths or prefixes
	tunnels   []string // if set, a session can only forward connections to these

	role string
	rule *fleet.AccessRule
}

// Permissions is everything that one operator or lease may do.
type Permissions struct {
	operator fleet.OperatorName
	all      bool
	list     []permission

	locked []permission // permissions of roles that require approval
	lease  bool
}

// Of returns the permissions of an operator whose roles have been resolved.
func Of(o *fleet.Operator) *Permissions {
	p := &Permissions{operator: o.Name, all: slices.Contains(o.May, All), lease: o.Parent != ""}
	if !o.Limited() {
		// Permissions that are granted by name have no limits, and include all reads.
		operations := append(slices.Clip(o.May), Read)
		if slices.Contains(o.May, AddTags) || slices.Contains(o.May, RemoveTags) {
			operations = append(operations, ChangeAccessLabels)
		}
		p.add("", &fleet.AccessRule{Operations: operations})
		return p
	}
	for _, role := range o.Held {
		from := len(p.list)
		for i := range role.Rules {
			p.add(role.Name, &role.Rules[i])
		}
		if role.Approvers != nil {
			p.lock(from)
		}
	}
	return p
}

// OfRules returns the permissions that a role with these rules gives.
func OfRules(rules []fleet.AccessRule) *Permissions {
	return Of(&fleet.Operator{Held: []fleet.HeldRole{{Rules: rules}}})
}

func hasLimits(r *fleet.AccessRule) bool {
	return hasHostLimits(r) || len(r.Paths)+len(r.Prefixes) > 0
}

func hasHostLimits(r *fleet.AccessRule) bool {
	return len(r.Labels)+len(r.Documents)+len(r.Accounts)+len(r.Tunnels) > 0
}

// add expands a rule into its operations and the reads that they imply.
func (p *Permissions) add(role string, r *fleet.AccessRule) {
	limited, first := hasLimits(r), len(p.list)
	put := func(one permission) {
		// Avoid duplicates: most operations imply the same reads, and Lacks is quadratic in the length
		// of the list.
		for i := first; i < len(p.list); i++ {
			if have := &p.list[i]; have.operation == one.operation && slices.Equal(have.accounts, one.accounts) &&
				len(have.documents) == len(one.documents) && (len(one.documents) == 0 || &have.documents[0] == &one.documents[0]) {
				return
			}
		}
		one.role, one.rule = role, r
		p.list = append(p.list, one)
	}
	onHosts := func(operation string, documents []fleet.DocumentRule, accounts []string) {
		one := permission{operation: operation, labels: r.Labels, voters: r.Voters || len(r.Labels) == 0, documents: documents, accounts: accounts}
		if operation == StartSession {
			one.tunnels = r.Tunnels
		}
		put(one)
	}
	readCommands := func() {
		onHosts(ReadCommands, r.Documents, r.Accounts)
		put(permission{operation: ReadDocuments, documents: r.Documents})
	}
	paths := r.Paths
	if slices.Contains(paths, "/") {
		paths = nil
	}
	readsParameters := len(r.Paths) > 0
	for _, word := range r.Operations {
		operation, account, oneAccount := strings.Cut(word, ":")
		switch scope := ScopeOf(operation); {
		case operation == Read && limited && !hasHostLimits(r): // such a rule can read only parameters, not hosts
		case scope == OnHosts:
			onHosts(ReadHosts, nil, nil)
			switch operation {
			case Read:
				readCommands()
			case SendCommand, CancelCommand:
				onHosts(operation, r.Documents, r.Accounts)
				readCommands()
				if operation == SendCommand && len(r.Documents) == 0 {
					onHosts(StartSession, nil, r.Accounts)
				}
			case StartSession:
				if oneAccount {
					onHosts(operation, nil, []string{account})
				} else {
					onHosts(operation, nil, r.Accounts)
				}
			case ReplaySession:
				onHosts(operation, nil, r.Accounts)
				onHosts(ReadCommands, onlySessions, r.Accounts)
			default:
				onHosts(operation, nil, nil)
			}
			readsParameters = readsParameters || !limited && (operation == Read || operation == SendCommand)
		case scope == OnPaths && (!limited || len(r.Paths) > 0):
			one := permission{operation: operation, names: paths}
			if operation == DefineGrant {
				one.labels = r.Labels
			}
			put(one)
			readsParameters = true
		case scope == OnNames && (!limited || len(r.Prefixes) > 0):
			put(permission{operation: operation, names: r.Prefixes})
			if operation == "DefineDocument" {
				put(permission{operation: ReadDocuments})
			}
		case scope == Delegating, !limited:
			put(permission{operation: operation})
		}
		if operation == Read && !limited {
			put(permission{operation: ReadFleet})
		}
	}
	if readsParameters {
		put(permission{operation: ReadParameters, names: paths})
	}
}

// Has reports whether the operation is allowed anywhere.
func (p *Permissions) Has(operation string) bool {
	return p.all || slices.ContainsFunc(p.list, func(one permission) bool { return one.operation == operation })
}

// Unlimited reports whether the operation is allowed without any limit.
func (p *Permissions) Unlimited(operation string) bool {
	return p.covers(&permission{operation: operation, voters: true})
}

// Lacks reports whether other has a permission that p does not, and describes it. The test is
// conservative: each permission must be covered by a single rule of p, not by several rules
// combined.
func (p *Permissions) Lacks(other *Permissions) (what string, lacks bool) {
	if other.all && !p.all {
		return "all permissions", true
	}
	// Report a granted operation in preference to a read that it implies.
	for i := range other.list {
		if one := &other.list[i]; !p.covers(one) && (!lacks || !strings.HasPrefix(one.operation, Read)) {
			if what, lacks = one.String(), true; !strings.HasPrefix(one.operation, Read) {
				break
			}
		}
	}
	if !lacks {
		return p.lacksLocked(other)
	}
	return what, lacks
}

// LacksRead is like Lacks, but compares only ReadFleet and the given read permissions.
func (p *Permissions) LacksRead(other *Permissions, reads []string) (what string, lacks bool) {
	if p.Has(ReadFleet) || other.Has(ReadFleet) {
		return "Read without limits", !p.Has(ReadFleet)
	}
	for i := range other.list {
		if one := &other.list[i]; slices.Contains(reads, one.operation) && !p.covers(one) {
			return one.String(), true
		}
	}
	return "", false
}

func (p *Permissions) covers(want *permission) bool {
	if p.all {
		return true
	}
	// For CreateActivation, a rule with more labels is not narrower: it lets its holder put those
	// labels on new hosts. See NewHost.
	addsLabels := want.operation == "CreateActivation" && !p.Has(ChangeAccessLabels)
	for i := range p.list {
		have := &p.list[i]
		if have.operation != want.operation || addsLabels && len(have.labels) > 0 && len(want.labels) > len(have.labels) {
			continue
		}
		if (have.voters || !want.voters || ScopeOf(want.operation) != OnHosts) &&
			within(want.accounts, have.accounts, func(account string) bool { return slices.Contains(have.accounts, account) }) &&
			have.coversTunnels(want.tunnels) &&
			(Host{Labels: want.labels}).hasAll(have.labels) &&
			within(want.names, have.names, have.coversName) &&
			within(want.documents, have.documents, have.coversDocument) {
			return true
		}
	}
	return false
}

// within reports whether the allowlist want is a subset of the allowlist have. An empty list
// allows everything.
func within[T any](want, have []T, covered func(T) bool) bool {
	return len(have) == 0 || len(want) > 0 && !slices.ContainsFunc(want, func(v T) bool { return !covered(v) })
}

func (one *permission) coversName(name string) bool {
	return slices.ContainsFunc(one.names, func(limit string) bool {
		if ScopeOf(one.operation) == OnPaths {
			return fleet.Covers(limit, name)
		}
		return strings.HasPrefix(name, limit)
	})
}

func (one *permission) coversDocument(want fleet.DocumentRule) bool {
	return slices.ContainsFunc(one.documents, func(have fleet.DocumentRule) bool {
		if have.Name != want.Name || !within(want.SHA256, have.SHA256, func(digest string) bool { return slices.Contains(have.SHA256, digest) }) {
			return false
		}
		for name, digest := range want.Includes {
			if have.Includes[name] != digest {
				return false
			}
		}
		return checkParameters(&have, want.Parameters) == ""
	})
}

// String describes a permission, such as "SendCommand on hosts with role=web as deploy".
func (one *permission) String() string {
	text := one.operation
	if object := readObjects[text]; object != "" {
		text = toRead + object
	}
	switch scope := ScopeOf(one.operation); {
	case one.operation == ReadHosts:
		return toRead + one.hosts()
	case one.operation == ReadParameters:
		return toRead + one.nameLimit()
	case one.operation == ReadDocuments && len(one.documents) > 0:
		return toRead + one.documentNames()
	case one.operation == DefineGrant:
		text += " for " + one.nameLimit() + " to " + one.hosts()
	case scope == OnHosts:
		text += " on " + one.hosts()
	case scope == OnPaths, scope == OnNames:
		text += " for " + one.nameLimit()
	}
	if len(one.documents) > 0 {
		text += " with " + one.documentNames()
	}
	if len(one.accounts) > 0 {
		text += " as " + strings.Join(one.accounts, " or ")
	}
	if len(one.tunnels) > 0 {
		text += " for tunnels to " + strings.Join(one.tunnels, " or ")
	}
	return text
}

func (one *permission) nameLimit() string {
	all, some := "all names", "names that start with "
	if ScopeOf(one.operation) == OnPaths {
		all, some = "all parameters", "parameters below "
	}
	if len(one.names) == 0 {
		return all
	}
	return some + strings.Join(one.names, " or ")
}

func (one *permission) hosts() string {
	if len(one.labels) == 0 {
		return "all hosts"
	}
	var pairs []string
	for _, key := range slices.Sorted(maps.Keys(one.labels)) {
		pairs = append(pairs, key+"="+one.labels[key])
	}
	if one.voters {
		return "hosts and voters with " + strings.Join(pairs, " ")
	}
	return "hosts with " + strings.Join(pairs, " ")
}

func (one *permission) documentNames() string {
	var names []string
	for _, d := range one.documents {
		names = append(names, d.Name)
	}
	return "document " + strings.Join(names, " or ")
}

// DeniedToLeases reports whether no role gives a lease an operation. A login can still revoke leases.
func DeniedToLeases(operation string, login bool) bool {
	return ScopeOf(operation) == Delegating && operation != ActAs && (!login || operation != "RevokeLease")
}
