package coverage

import (
	"cmp"
	"errors"
	"time"

	"fleet/node/cluster/statewriter"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm"
	"fleet/raftfsm/state"
)

// addRecords adds the standing work that is not a definition.
func (s *Survey) addRecords() {
	for _, b := range s.store.BackupSchedules() {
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

	for _, o := range s.store.Operators() {
		if o.Until != 0 && s.in.Stamp < o.Until+int64(expiredFor) {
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
		valid := s.in.Stamp < a.Expires
		longLived := a.Expires-a.Created > int64(shortLife)
		recent := s.in.Stamp < a.Expires+int64(expiredFor)
		if a.Used < a.Limit && recent && (valid || longLived) {
			w := s.add(Activation, string(a.ID))
			w.Owner = a.Operator
			w.Until = a.Expires
			w.remedy = "replace it with: fleet activation create"
			s.checkExpiry(w, a.Created)
		}
	}
}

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
	recent := s.in.Stamp < l.Until+int64(expiredFor)
	missed := longLived && recent && s.store.LeaseNamed(l.Name, s.in.Stamp) == nil
	if view.Status == fleet.LeaseExpired && !missed {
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
	case l.Execution != "":
		w.remedy = "its holder can ask again with: fleet access request " + l.Roles[0]
	}

	if view.Status == fleet.LeaseSuspended {
		w.markStopped(errors.New(view.Reason))
	} else if holder, err := s.store.Principal(l.Name, l.Key.ID()); err == nil && typ == Lease {
		w.Until = holder.Until // its issuer may expire first
		w.may = policy.Of(holder)
		s.checkExpiry(w, l.Stamp)
	}
}
