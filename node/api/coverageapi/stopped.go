package coverageapi

// Unattended work, such as a maintenance window, runs with the permissions of its owner. It stops
// when the owner loses them, for example after a change to one of their roles. This file finds such
// work by repeating its permission check. For windows, associations and notifications, that check
// can also fail for unrelated reasons, so only an error of kind Denied counts.

import (
	"cmp"
	"maps"
	"slices"

	"fleet/node/api/scope"
	"fleet/node/cluster/statewriter"
	"fleet/node/command/engine"
	"fleet/node/feature/keyring"
	"fleet/node/fleet"
	"fleet/raftfsm"
	"fleet/raftfsm/state"
)

// stoppedDependents lists the grants, windows, associations, backup schedules and leases that do
// not work, if the caller may read them or their owner.
func (h *Handlers) stoppedDependents(sc *scope.Scope, store *state.Store, req *fleet.DescribeDependentsRequest) []fleet.Dependent {
	list := &stoppedList{
		scope: sc,
		store: store,
		req:   req,
		now:   h.FleetTime().UnixNano(),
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

// wantsOwner reports whether the request asks about an operator's dependents. A request can name
// one owner, or the roles that owners hold. With neither filter, it asks about all owners.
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

// add lists a dependent, if the request asks about its owner. One that the caller may not read is
// listed without its name, and only if they may look up its owner.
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
	for _, d := range allDefinitions(s.store, fleet.GrantType) {
		if d.Newest().Removed || !keyring.IsGrantInactive(s.store, d) {
			continue
		}
		owner := state.OwnerName(d.Newest())
		reason := "its owner " + string(owner) + " may not read its secrets"
		visible := s.scope.SeesDefinition(d.Type, d.Name)
		s.add(fleet.Dependent{Type: "grant", Name: d.Name, Reason: reason}, visible, owner)
	}
}

func (s *stoppedList) addWindows() {
	for _, d := range allDefinitions(s.store, fleet.WindowType) {
		v := d.Newest()
		if v.Removed {
			continue
		}
		if err := engine.WindowProblem(s.store.View, v, s.now); fleet.KindOf(err) != fleet.Denied {
			continue
		}

		owner := state.OwnerName(v)
		reason := "its owner " + string(owner) + " may not run its tasks"
		visible := s.scope.SeesDefinition(d.Type, d.Name)
		s.add(fleet.Dependent{Type: "window", Name: d.Name, Reason: reason}, visible, owner)
	}
}

func (s *stoppedList) addAssociations() {
	for _, d := range allDefinitions(s.store, fleet.AssociationType) {
		for _, v := range versionsInUse(s.store.View, d) {
			if err := engine.AssociationProblem(s.store.View, v, s.now); fleet.KindOf(err) != fleet.Denied {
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
	for _, d := range allDefinitions(s.store, fleet.NotificationType) {
		v := d.Newest()
		if v.Removed {
			continue
		}
		if _, err := statewriter.PermitNotification(s.store.View, v, s.now); fleet.KindOf(err) != fleet.Denied {
			continue
		}

		owner := state.OwnerName(v)
		reason := "its owner " + string(owner) + " lacks a permission that the notification requires"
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
		view := statewriter.LeaseView(s.store.View, l, s.now)
		if view.Status != fleet.LeaseSuspended || !s.scope.SeesLease(l) {
			continue
		}
		if s.wantsOwner(l.Parent) || s.wantsRole(l.Roles) {
			s.found = withLease(s.found, l, view.Reason)
		}
	}
}

func (s *stoppedList) addProviders() {
	providers := s.store.Providers()
	for _, name := range slices.Sorted(maps.Keys(providers)) {
		p := providers[name]
		problem := statewriter.ProviderProblem(s.store.View, p, s.now)
		if problem != nil && s.wantsProvider(p) && s.scope.SeesDefinition(fleet.ProviderType, name) {
			s.found = append(s.found, fleet.Dependent{Type: "identity provider", Name: name, Reason: problem.Error()})
		}
	}
}

// wantsProvider reports whether the request asks about an identity provider. A provider has no
// owner, but an LDAP provider depends on the operators as which web consoles issue its logins.
func (s *stoppedList) wantsProvider(p *fleet.IdentityProvider) bool {
	const noOwner = "" // matches only a request without filters
	if s.wantsOwner(noOwner) {
		return true
	}

	wantsConsole := func(console string) bool { return s.wantsOwner(fleet.OperatorName(console)) }
	return p.LDAP != nil && slices.ContainsFunc(p.LDAP.Consoles, wantsConsole)
}
