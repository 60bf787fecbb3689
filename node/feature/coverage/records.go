package coverage

import (
	"cmp"
	"errors"
	"time"

	"fleet/node/cluster/statewriter"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// addRecords adds the standing work that has its own kind of record in the state, instead of a
// definition: backup schedules, operators whose access expires, leases and activations.
func (s *Survey) addRecords() {
	for _, b := range s.store.BackupSchedules() {
		s.addBackupSchedule(b)
	}

	for _, o := range s.store.Operators() {
		if o.Until != 0 && !s.expiredLongAgo(o.Until) {
			w := s.add(Operator, string(o.Name))
			w.Until = o.Until
			w.remedy = "extend it with: fleet operator put " + w.Name + " --until DATE"
			s.checkExpiry(w, o.Created)
		}
	}

	for _, l := range s.store.Leases() {
		s.addLease(l)
	}

	for _, a := range s.store.Activations() {
		s.addActivation(a)
	}
}

// expiredLongAgo reports whether a credential that is valid until the given fleet time is too old
// to list. An expired one stays listed for a while, so that operators see the warning.
func (s *Survey) expiredLongAgo(until int64) bool {
	return s.in.Stamp >= until+int64(expiredFor)
}

// addBackupSchedule adds a schedule, which works only as long as its owner may make backups.
func (s *Survey) addBackupSchedule(b *fleet.BackupSchedule) {
	w := s.add(BackupSchedule, string(b.Name))
	w.Noun, w.Command = "backup schedule", "backup schedule"
	w.setOwner(cmp.Or(b.Owner, b.Operator))
	w.markStopped(raftfsm.StillMayBackUp(s.store.View, b))
	if owner := s.store.Owner(w.Owner, b.Modified); owner != nil {
		w.Until = owner.Until
	}

	s.checkCron(w, b.Schedule, b.Timezone, b.Modified)
	s.checkOwner(w, time.Time{})
}

// addActivation adds a code with which hosts join the fleet, unless it is used up or obsolete.
func (s *Survey) addActivation(a *fleet.Activation) {
	if a.Used >= a.Limit || s.expiredLongAgo(a.Expires) {
		return
	}
	terms := raftfsm.ActivationTermsAt(s.store.View, a, s.in.Stamp)
	expired := s.in.Stamp >= terms.Until
	shortLived := terms.Until-a.Created <= int64(shortLife)
	if s.expiredLongAgo(terms.Until) || (expired && shortLived) {
		return // it was meant to expire
	}

	w := s.add(Activation, string(a.ID))
	w.Owner = a.Operator
	w.Until = terms.Until
	w.remedy = "replace it with: fleet activation create"

	_, creatorErr := s.store.Signer(entry.KindCreateActivation, string(a.ID))
	switch {
	case terms.Problem == nil || expired:
		s.checkExpiry(w, a.Created)
	case shortLived || creatorErr != nil:
		// No warning: a revocation or logout is meant to end it, and a suspended lease has its own.
		w.Stopped = terms.Problem.Error()
	default:
		w.markStopped(terms.Problem)
	}
}

// addLease adds a temporary credential. One that was issued by single sign-on is listed as a Login.
func (s *Survey) addLease(l *state.Lease) {
	view := statewriter.LeaseView(s.store.View, l, s.in.Stamp)
	typ := Lease
	if l.Login != nil {
		typ = Login
	}
	if view.Status == fleet.LeaseRevoked {
		return
	}

	// An expired lease stays listed for a while if it was long-lived and has no replacement.
	longLived := typ == Lease && l.Until-l.Stamp > int64(shortLife)
	worthListing := longLived && !s.expiredLongAgo(l.Until) && s.store.LeaseNamed(l.Name, s.in.Stamp) == nil
	if view.Status == fleet.LeaseExpired && !worthListing {
		return
	}

	w := s.add(typ, string(l.Name))
	w.Lease = l
	w.Owner = l.Parent
	w.Until = l.Until
	w.remedy = "renew or replace it with: fleet lease create, or fleet gateway key create"
	switch {
	case typ == Login:
		w.remedy = "have them log in again once this passes: fleet sso test " + l.Login.Provider
	case l.Execution != "": // it was issued for an access request
		w.remedy = "its holder can ask again with: fleet access request " + l.Roles[0]
	}

	if view.Status == fleet.LeaseSuspended {
		w.markStopped(errors.New(view.Reason))
		return
	}
	if typ == Login {
		return // logins get no expiry warning
	}
	if holder, err := s.store.Principal(l.Name, l.Key.ID()); err == nil {
		w.Until = holder.Until // its issuer may expire first
		w.may = policy.Of(holder)
		s.checkExpiry(w, l.Stamp)
	}
}
