package api

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/api/paging"
	"fleet/node/api/scope"
	"fleet/node/cluster/control"
	"fleet/node/command/derive"
	"fleet/node/feature/keyring"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

const leasesPage = 1000

func describeLeases(_ context.Context, c *call, store *state.Store,
	req *fleet.DescribeLeasesRequest) (*fleet.DescribeLeasesResult, error) {
	size, err := paging.Size(req.MaxResults, 1, leasesPage)
	if err != nil {
		return nil, err
	}

	now := c.cfg.Now().UnixNano()
	var kept []*state.Lease
	for _, l := range store.Leases() {
		if !paging.MatchesFilter(req.Name, string(l.Name)) || !paging.MatchesFilter(req.Parent, string(l.Parent)) {
			continue
		}
		if !req.Ended && !store.LeaseInUse(l, now) {
			continue
		}
		if c.scope.SeesLease(l) {
			kept = append(kept, l)
		}
	}

	page, next, err := paging.Of(kept, func(l *state.Lease) string { return l.Key.ID().String() }, req.NextToken, size)
	if err != nil {
		return nil, err
	}

	result := &fleet.DescribeLeasesResult{Leases: make([]fleet.LeaseView, 0, len(page)), NextToken: next}
	for _, l := range page {
		result.Leases = append(result.Leases, control.LeaseView(store.View, l, now))
	}
	return result, nil
}

// stoppedDependents lists the grants, windows, associations, backup schedules and leases that do
// not work, if the caller may read them or their owner.
func (c *call) stoppedDependents(store *state.Store, req *fleet.DescribeDependentsRequest) []fleet.Dependent {
	list := &stoppedList{
		scope: c.scope,
		store: store,
		req:   req,
		now:   c.cfg.Now().UnixNano(),
		found: []fleet.Dependent{},
	}
	list.addGrants()
	list.addWindows()
	list.addAssociations()
	list.addNotifications()
	list.addBackupSchedules()
	list.addLeases()
	list.addProviders()
	return list.found
}

// stoppedList collects the result of stoppedDependents.
type stoppedList struct {
	scope *scope.Scope
	store *state.Store
	req   *fleet.DescribeDependentsRequest
	now   int64
	found []fleet.Dependent
}

// wantsRole reports whether the request names any of the roles.
func (s *stoppedList) wantsRole(roles []string) bool {
	return slices.ContainsFunc(roles, func(role string) bool { return slices.Contains(s.req.Roles, role) })
}

// wantsOwner reports whether the request asks about an operator's dependents.
func (s *stoppedList) wantsOwner(owner fleet.OperatorName) bool {
	if s.req.Name != "" {
		return string(owner) == s.req.Name
	}
	if len(s.req.Roles) == 0 {
		return true
	}
	o := s.store.Operator(owner)
	return o != nil && s.wantsRole(o.Roles)
}

// add lists a dependent. If it is not visible, only a caller who oversees its owner learns of it.
func (s *stoppedList) add(d fleet.Dependent, visible bool, owner fleet.OperatorName) {
	if !s.wantsOwner(owner) {
		return
	}
	if !visible {
		if _, err := s.scope.Overseen(string(owner), s.now); err != nil {
			return
		}
		d.Name = scope.HiddenName
	}
	s.found = append(s.found, d)
}

func (s *stoppedList) addGrants() {
	for _, d := range s.store.Definitions(fleet.GrantType, "", "", 0) {
		if d.Newest().Removed || !keyring.Dormant(s.store, d) {
			continue
		}
		owner := state.OwnerName(d.Newest())
		reason := "its owner " + string(owner) + " may not read its secrets"
		visible := s.scope.SeesDefinition(d.Type, d.Name)
		s.add(fleet.Dependent{Type: "grant", Name: d.Name, Reason: reason}, visible, owner)
	}
}

func (s *stoppedList) addWindows() {
	for _, d := range s.store.Definitions(fleet.WindowType, "", "", 0) {
		v := d.Newest()
		if v.Removed {
			continue
		}
		if err := derive.Problem(s.store.View, v, s.now); fleet.KindOf(err) != fleet.Denied {
			continue
		}

		owner := state.OwnerName(v)
		reason := "its owner " + string(owner) + " may not run its tasks"
		visible := s.scope.SeesDefinition(d.Type, d.Name)
		s.add(fleet.Dependent{Type: "window", Name: d.Name, Reason: reason}, visible, owner)
	}
}

func (s *stoppedList) addAssociations() {
	for _, d := range s.store.Definitions(fleet.AssociationType, "", "", 0) {
		for _, v := range versionsInUse(s.store.View, d) {
			if err := derive.AssociationProblem(s.store.View, v, s.now); fleet.KindOf(err) != fleet.Denied {
				continue
			}

			owner := state.OwnerName(v)
			reason := "its owner " + string(owner) + " may not run its document"
			visible := s.scope.SeesDefinition(d.Type, d.Name)
			s.add(fleet.Dependent{Type: "association", Name: d.Name, Reason: reason}, visible, owner)
			break // list it once, even if both versions are stopped
		}
	}
}

func (s *stoppedList) addNotifications() {
	for _, d := range s.store.Definitions(fleet.NotificationType, "", "", 0) {
		v := d.Newest()
		if v.Removed {
			continue
		}
		if _, err := control.PermitNotification(s.store.View, v, s.now); fleet.KindOf(err) != fleet.Denied {
			continue
		}

		owner := state.OwnerName(v)
		reason := "its owner " + string(owner) + " may not read the data that the notification requires"
		visible := s.scope.SeesNotification(d)
		s.add(fleet.Dependent{Type: "notification", Name: d.Name, Reason: reason}, visible, owner)
	}
}

func (s *stoppedList) addBackupSchedules() {
	for _, schedule := range s.store.BackupSchedules() {
		if err := raftfsm.StillMayBackUp(s.store.View, schedule); err != nil {
			d := fleet.Dependent{Type: "backup schedule", Name: string(schedule.Name), Reason: err.Error()}
			s.add(d, s.scope.SeesBackupSchedules(), cmp.Or(schedule.Owner, schedule.Operator))
		}
	}
}

func (s *stoppedList) addLeases() {
	for _, l := range s.store.Leases() {
		view := control.LeaseView(s.store.View, l, s.now)
		if view.Status != fleet.LeaseSuspended || !s.scope.SeesLease(l) {
			continue
		}
		if s.wantsOwner(l.Parent) || s.wantsRole(l.Roles) {
			s.found = withLease(s.found, l, view.Reason)
		}
	}
}

func (s *stoppedList) addProviders() {
	wantsConsole := func(console string) bool { return s.wantsOwner(fleet.OperatorName(console)) }

	providers := s.store.Providers()
	for _, name := range slices.Sorted(maps.Keys(providers)) {
		p := providers[name]

		// A provider has no owner, but an LDAP provider depends on the operators of its consoles.
		wanted := s.wantsOwner("")
		if !wanted && p.LDAP != nil {
			wanted = slices.ContainsFunc(p.LDAP.Consoles, wantsConsole)
		}

		err := control.ProviderProblem(s.store.View, p, s.now)
		if err != nil && wanted && s.scope.SeesDefinition(fleet.ProviderType, name) {
			s.found = append(s.found, fleet.Dependent{Type: "identity provider", Name: name, Reason: err.Error()})
		}
	}
}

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

// describeDependents lists everything that stops working when an operator is removed.
func describeDependents(_ context.Context, c *call, store *state.Store,
	req *fleet.DescribeDependentsRequest) (*fleet.DescribeDependentsResult, error) {
	if req.Stopped {
		return &fleet.DescribeDependentsResult{Dependents: c.stoppedDependents(store, req)}, nil
	}
	o, err := c.scope.Overseen(req.Name, c.cfg.Now().UnixNano())
	if err != nil {
		return nil, err
	}

	list := &dependentList{
		scope:    c.scope,
		store:    store,
		operator: o,
		now:      c.cfg.Now().UnixNano(),
		found:    []fleet.Dependent{},
	}
	list.addDefinitions()
	list.addExecutions()
	list.addRunbooks()
	list.addBackupSchedules()
	list.addLeases()
	list.addProviders()
	list.addActivations()
	list.found = append(list.found, c.approvedBy(store, o)...)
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

func (l *dependentList) add(typ, name string, visible bool) {
	if !visible {
		name = scope.HiddenName
	}
	l.found = append(l.found, fleet.Dependent{Type: typ, Name: name})
}

// isOwner reports whether the operator is the owner that was recorded by name at time stamp.
func (l *dependentList) isOwner(name fleet.OperatorName, stamp int64) bool {
	return name == l.operator.Name && l.store.Owner(name, stamp) != nil
}

func (l *dependentList) ownsVersion(v *fleet.DefinitionVersion) bool {
	return l.isOwner(state.OwnerName(v), v.Stamp)
}

// signed reports whether the operator or one of their leases signed a stored request.
func (l *dependentList) signed(kind entry.Kind, object string) bool {
	signer, err := l.store.Signer(kind, object)
	if err != nil {
		return false
	}
	return signer.Name == l.operator.Name || signer.Parent == l.operator.Name
}

func (l *dependentList) addDefinitions() {
	for _, typ := range []string{fleet.GrantType, fleet.WindowType, fleet.NotificationType} {
		for _, d := range l.store.Definitions(typ, "", "", 0) {
			if v := d.Newest(); !v.Removed && l.ownsVersion(v) {
				l.add(state.DefinitionNoun(d.Type), d.Name, l.scope.SeesDefinition(d.Type, d.Name))
			}
		}
	}

	for _, d := range l.store.Definitions(fleet.AssociationType, "", "", 0) {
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

func (l *dependentList) addExecutions() {
	for _, e := range l.store.OpenExecutions() {
		if e.Personal() && l.signed(entry.KindSignal, state.SignalObject(e.ID, fleet.SignalStart)) {
			visible := raftfsm.ReadsExecution(l.store.View, l.scope.By, &e.Execution)
			l.add(dependentNouns[e.Type], e.ID, visible)
		}
	}
}

func (l *dependentList) addRunbooks() {
	for name, v := range derive.OwnedRunbooks(l.store.View) {
		if l.ownsVersion(v) {
			l.add("runbook", name, l.scope.SeesDefinition(fleet.RunbookType, name))
		}
	}
}

func (l *dependentList) addBackupSchedules() {
	for _, s := range l.store.BackupSchedules() {
		// A schedule without an owner depends on the operator who signed it.
		signed := s.Owner == "" && l.signed(entry.KindScheduleBackup, string(s.Name))
		if signed || l.isOwner(s.Owner, s.Modified) {
			l.add("backup schedule", string(s.Name), l.scope.SeesBackupSchedules())
		}
	}
}

func (l *dependentList) addLeases() {
	for _, lease := range l.store.Leases() {
		if l.store.IsParent(l.operator, lease) && l.store.LeaseInUse(lease, l.now) {
			l.found = withLease(l.found, lease, "")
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
		usable := a.Used < a.Limit && a.Expires > l.now
		if usable && l.signed(entry.KindCreateActivation, string(a.ID)) {
			l.add("activation", string(a.ID), l.scope.SeesActivation(a))
		}
	}
}

// approvedBy returns the roles and runbooks that have an operator among their approvers.
func (c *call) approvedBy(store *state.Store, o *fleet.Operator) (all []fleet.Dependent) {
	add := func(typ, name string, a *fleet.Approvers) {
		if a == nil || o.Service() || !policy.IsApprover(a, o) {
			return
		}
		others := slices.DeleteFunc(store.Operators(), func(other *fleet.Operator) bool {
			canApprove := !other.Service() && !other.Over(c.cfg.Now().UnixNano()) && policy.IsApprover(a, other)
			return other.Name == o.Name || !canApprove
		})

		d := fleet.Dependent{Type: "approver of " + strings.ToLower(typ), Name: scope.HiddenName}
		if c.scope.SeesDefinition(typ, name) {
			d.Name = name
			d.Reason = fmt.Sprintf("other approvers: %d, required: %d", len(others), a.Required)
		}
		if !slices.Contains(all, d) {
			all = append(all, d)
		}
	}

	for _, role := range store.Roles() {
		add(fleet.RoleType, role.Name, store.ApproversAt(role.Name, state.Present))
	}

	for _, d := range store.Definitions(fleet.RunbookType, "", "", 0) {
		version := d.Select("")
		if version == nil {
			continue
		}
		if book, err := derive.Runbook(store.View, version); err == nil {
			for _, s := range book.Steps {
				add(d.Type, d.Name, book.DefaultApprovers(s))
			}
		}
	}
	return all
}
