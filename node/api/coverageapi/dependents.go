package coverageapi

// A dependent is an object that works only while a certain operator has the permissions for it.
// It depends on that operator in one of these ways:
//
//   - It runs with their permissions, because they own it or signed the request that created it.
//   - It is a lease, a key with temporary permissions, and they are its parent. A lease that comes
//     from single sign-on is called a login.
//   - It is an LDAP provider whose logins a web console issues as that operator.
//   - It is a role or runbook that has them among its approvers.

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/api/apicall"
	"fleet/node/api/scope"
	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// withLease adds a lease to a list. The logins of one person count once.
func withLease(all []fleet.Dependent, l *state.Lease, reason string) []fleet.Dependent {
	d := fleet.Dependent{Type: "lease", Name: string(l.Name), Reason: reason}
	if l.Login != nil {
		d.Type = "login"
	}
	if l.Login != nil && slices.Contains(all, d) {
		return all
	}
	return append(all, d)
}

// allDefinitions returns every definition of a type, including the removed ones.
func allDefinitions(store *state.Store, typ string) []*fleet.Definition {
	const anyPrefix, fromStart, noLimit = "", "", 0
	return store.Definitions(typ, anyPrefix, fromStart, noLimit)
}

// DescribeDependents lists everything that stops working when an operator is removed.
// With req.Stopped, it lists what has already stopped working instead.
func (h *Handlers) DescribeDependents(_ context.Context, c *apicall.Call, store *state.Store,
	req *fleet.DescribeDependentsRequest) (*fleet.DescribeDependentsResult, error) {
	if req.Stopped {
		return &fleet.DescribeDependentsResult{Dependents: h.stoppedDependents(c.Scope, store, req)}, nil
	}
	o, err := c.Scope.Overseen(req.Name, h.FleetTime().UnixNano())
	if err != nil {
		return nil, err
	}

	list := &dependentList{
		scope:    c.Scope,
		store:    store,
		operator: o,
		now:      h.FleetTime().UnixNano(),
		found:    []fleet.Dependent{},
	}
	list.addDefinitions()
	list.addExecutions()
	list.addRunbooks()
	list.addBackupSchedules()
	list.addLeases()
	list.addProviders()
	list.addActivations()
	list.found = append(list.found, h.approverDependents(c.Scope, store, o)...)
	return &fleet.DescribeDependentsResult{Dependents: list.found}, nil
}

// dependentList collects what depends on one operator.
type dependentList struct {
	scope    *scope.Scope
	store    *state.Store
	operator *fleet.Operator
	now      int64
	found    []fleet.Dependent
}

// add lists a dependent. If the caller may not read it, they learn only its type.
func (l *dependentList) add(typ, name string, visible bool) {
	if !visible {
		name = scope.HiddenName
	}
	l.found = append(l.found, fleet.Dependent{Type: typ, Name: name})
}

// isOwner reports whether the operator owns an object that was stored at stamp with name as its
// owner. The name is not enough, because it may have belonged to an earlier operator.
func (l *dependentList) isOwner(name fleet.OperatorName, stamp int64) bool {
	return name == l.operator.Name && l.store.Owner(name, stamp) != nil
}

func (l *dependentList) ownsVersion(v *fleet.DefinitionVersion) bool {
	return l.isOwner(state.OwnerName(v), v.Stamp)
}

// isSigner reports whether the operator or one of their leases signed a stored request.
func (l *dependentList) isSigner(kind entry.Kind, object string) bool {
	signer, err := l.store.Signer(kind, object)
	if err != nil {
		return false
	}
	return signer.Name == l.operator.Name || signer.Parent == l.operator.Name
}

func (l *dependentList) addDefinitions() {
	for _, typ := range []string{fleet.GrantType, fleet.WindowType, fleet.NotificationType} {
		for _, d := range allDefinitions(l.store, typ) {
			if v := d.Newest(); !v.Removed && l.ownsVersion(v) {
				l.add(state.DefinitionNoun(d.Type), d.Name, l.scope.SeesDefinition(d.Type, d.Name))
			}
		}
	}

	for _, d := range allDefinitions(l.store, fleet.AssociationType) {
		if slices.ContainsFunc(versionsInUse(l.store.View, d), l.ownsVersion) {
			l.add("association", d.Name, l.scope.SeesDefinition(d.Type, d.Name))
		}
	}
}

// dependentNouns maps the type of an execution to its name in a list of dependents.
var dependentNouns = map[string]string{
	fleet.RolloutType: "rollout",
	fleet.RunbookType: "run",
	fleet.AccessType:  "request",
}

// addExecutions adds the unfinished executions that the operator started and that are personal:
// they run with the permissions of the operator who started them, rather than an owner's.
func (l *dependentList) addExecutions() {
	for _, e := range l.store.OpenExecutions() {
		startRequest := state.SignalObject(e.ID, fleet.SignalStart)
		if e.Personal() && l.isSigner(entry.KindSignal, startRequest) {
			visible := raftfsm.ReadsExecution(l.store.View, l.scope.By, &e.Execution)
			l.add(dependentNouns[e.Type], e.ID, visible)
		}
	}
}

func (l *dependentList) addRunbooks() {
	for name, v := range engine.OwnedRunbooks(l.store.View) {
		if l.ownsVersion(v) {
			l.add("runbook", name, l.scope.SeesDefinition(fleet.RunbookType, name))
		}
	}
}

func (l *dependentList) addBackupSchedules() {
	for _, s := range l.store.BackupSchedules() {
		// A schedule without an owner depends on the operator who signed it.
		signed := s.Owner == "" && l.isSigner(entry.KindScheduleBackup, string(s.Name))
		if signed || l.isOwner(s.Owner, s.Modified) {
			l.add("backup schedule", string(s.Name), l.scope.SeesBackupSchedules())
		}
	}
}

func (l *dependentList) addLeases() {
	for _, lease := range l.store.Leases() {
		if l.store.IsParent(l.operator, lease) && l.store.LeaseInUse(lease, l.now) {
			const noReason = "" // only a lease that has stopped working has one
			l.found = withLease(l.found, lease, noReason)
		}
	}
}

func (l *dependentList) addProviders() {
	providers := l.store.Providers()
	for _, name := range slices.Sorted(maps.Keys(providers)) {
		ldap := providers[name].LDAP
		if ldap != nil && slices.Contains(ldap.Consoles, string(l.operator.Name)) {
			l.add("identity provider", name, l.scope.SeesDefinition(fleet.ProviderType, name))
		}
	}
}

func (l *dependentList) addActivations() {
	for _, a := range l.store.Activations() {
		isOpen := a.Used < a.Limit && a.Expires > l.now
		if !isOpen || !l.isSigner(entry.KindCreateActivation, string(a.ID)) {
			continue
		}
		if raftfsm.ActivationTermsAt(l.store.View, a, l.now).Problem == nil {
			l.add("activation", string(a.ID), l.scope.SeesActivation(a))
		}
	}
}

// countOtherApprovers returns how many operators apart from o could approve a request now.
func (h *Handlers) countOtherApprovers(store *state.Store, approvers *fleet.Approvers, o *fleet.Operator) int {
	count := 0
	for _, other := range store.Operators() {
		if other.Name == o.Name || other.Service() {
			continue
		}
		expired := other.Over(h.FleetTime().UnixNano())
		if !expired && policy.IsApprover(approvers, other) {
			count++
		}
	}
	return count
}

// approverDependents returns the roles and runbooks that have an operator among their approvers.
func (h *Handlers) approverDependents(sc *scope.Scope, store *state.Store, o *fleet.Operator) (all []fleet.Dependent) {
	add := func(typ, name string, approvers *fleet.Approvers) {
		if approvers == nil || o.Service() || !policy.IsApprover(approvers, o) {
			return
		}
		others := h.countOtherApprovers(store, approvers, o)

		d := fleet.Dependent{Type: "approver of " + strings.ToLower(typ), Name: scope.HiddenName}
		if sc.SeesDefinition(typ, name) {
			d.Name = name
			d.Reason = fmt.Sprintf("other approvers: %d, required: %d", others, approvers.Required)
		}

		// Several steps of one runbook, or several hidden objects, can yield the same entry.
		if !slices.Contains(all, d) {
			all = append(all, d)
		}
	}

	for _, role := range store.Roles() {
		add(fleet.RoleType, role.Name, store.ApproversAt(role.Name, state.Present))
	}

	for _, d := range allDefinitions(store, fleet.RunbookType) {
		version := d.Select("") // the default version
		if version == nil {
			continue
		}
		if book, err := engine.Runbook(store.View, version); err == nil {
			for _, s := range book.Steps {
				add(d.Type, d.Name, book.DefaultApprovers(s))
			}
		}
	}
	return all
}

// versionsInUse returns the newest version of an association and, if different, the active one,
// which hosts keep applying until the rollout of a newer one passes. Each has its own owner.
func versionsInUse(v state.View, d *fleet.Definition) []*fleet.DefinitionVersion {
	if d.Newest().Removed {
		return nil
	}
	versions := []*fleet.DefinitionVersion{d.Newest()}
	if active := v.Rollouts(d.Name).Active; active != nil && active.Source != d.Newest().Index {
		versions = append(versions, v.SourceOf(&active.Execution))
	}
	return versions
}
