package review

// This file rebuilds past logins and leases from the audit trail, so that the state's own rules can
// evaluate them. The trail omits three facts that can suspend a lease: the groups of a login, the voters
// that signed it, and which of a person's logins asked for an approval. Where one of these decides, the
// lease is listed, and its row says that it may have been suspended.

import (
	"iter"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/spec/sso"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// maxPastLeases bounds the memory of one review.
const maxPastLeases = 200_000

const maybeSuspended = "may have been suspended"

// A pastLease is a lease from its issue or renewal until its expiry, its revocation or its next renewal.
type pastLease struct {
	period
	lease *state.Lease

	requesters []*pastLease // for access that was approved for a person: their logins at the time
}

type leaseHistory struct {
	all    []*pastLease
	byKey  map[string]*pastLease               // the last renewal, by the ID of its key
	logins map[fleet.OperatorName][]*pastLease // by person

}

func newLeaseHistory() leaseHistory {
	return leaseHistory{byKey: map[string]*pastLease{}, logins: map[fleet.OperatorName][]*pastLease{}}
}

// keep adds a lease if it can matter. keyID is that of its real key.
func (h *History) keep(keyID string, l *pastLease) {
	if renewed := h.leases.byKey[keyID]; renewed != nil {
		renewed.to = min(renewed.to, l.from)
	}

	// A login that ended before the period may still have been the one that asked for an approval.
	relevant := period{h.period.from - int64(sso.MaxLifetime), h.period.to}
	if !l.overlaps(relevant) {
		return
	}

	h.leases.all = append(h.leases.all, l)
	h.leases.byKey[keyID] = l
	if l.lease.Login != nil {
		h.leases.logins[l.lease.Name] = append(h.leases.logins[l.lease.Name], l)
	}
}

// endOf returns the end of the lease that a line has issued: until, or an earlier reset of fleet time.
func (h *History) endOf(r *fleet.AuditRecord, until time.Time) int64 {
	return h.store.TimeResets().LineTime(r.Seq, until).UnixNano()
}

func (h *History) addLogin(r *fleet.AuditRecord, at int64) error {
	until, err := time.Parse(fleet.AuditTimeLayout, r.Detail["Until"])
	if err != nil {
		return err
	}

	roles := strings.Split(r.Detail["Roles"], ",")
	l := &state.Lease{
		Name:    r.Operator,
		Key:     fleet.PublicKey(fleet.Sum([]byte(r.Detail["Key"]))), // a placeholder: the line has only the key's ID
		May:     permissionsOf(nil, roles),
		Roles:   roles,
		Stamp:   at,
		Created: at,
		Until:   h.endOf(r, until),
		Parent:  r.Parent,
		Login:   &fleet.Login{Provider: r.Detail["Provider"], Issuer: r.Detail["Issuer"], Subject: r.Detail["Subject"], User: r.Detail["User"]},
	}
	if strings.HasPrefix(string(r.Parent), fleet.ProviderPrefix) {
		l.Attestation = new(entry.Attestation)
	} else {
		l.ParentKey = h.operatorKey(r.Parent, at) // the console that asked the directory
	}

	h.keep(r.Detail["Key"], &pastLease{period: period{at, l.Until}, lease: l})
	return nil
}

func (h *History) addLease(r *fleet.AuditRecord, at int64) error {
	req, err := entry.ParseCreateLease([]byte(r.Detail["Request"]))
	if err != nil {
		return err
	}

	l := &state.Lease{
		Name:      fleet.OperatorName(req.Name),
		Key:       req.Key(),
		May:       permissionsOf(req.May, req.Roles),
		Roles:     req.Roles,
		Stamp:     at,
		Created:   at,
		Until:     h.endOf(r, time.Unix(req.Until, 0)),
		Parent:    r.Operator,
		ParentKey: h.operatorKey(r.Operator, at),
		Execution: r.Detail["Execution"],
	}
	past := &pastLease{period: period{at, l.Until}, lease: l}

	switch {
	case l.Execution != "":
		l.Attestation = new(entry.Attestation)
		past.requesters = h.requestersOf(l)
	case req.Parent != "":
		l.Parent = fleet.OperatorName(req.Parent)
		l.ParentKey = state.ServiceKey(l.Parent)
		l.Creator = r.Operator
	}

	keyID := l.Key.ID().String()
	if renewed := h.leases.byKey[keyID]; renewed != nil {
		l.Creator = renewed.lease.Creator
	}
	h.keep(keyID, past)
	return nil
}

// operatorKey returns the key of the operator who had a name at a time, or zero.
func (h *History) operatorKey(name fleet.OperatorName, at int64) (id fleet.KeyID) {
	// The line's time is rounded up, so the operator may have been removed within that millisecond.
	moment := period{at - int64(time.Millisecond), at + 1}
	for o, life := range h.operators() {
		if o.Name == name && !o.Service() && life.overlaps(moment) {
			return o.Keys[0].ID()
		}
	}
	return id
}

// requestersOf returns the logins that can have asked for approved access. An operator has none.
func (h *History) requestersOf(approved *state.Lease) (active []*pastLease) {
	if stored := h.store.Lease(approved.Key.ID()); stored != nil {
		if login := h.leases.byKey[stored.ParentKey.String()]; login != nil {
			return []*pastLease{login}
		}
	}

	for _, login := range h.leases.logins[approved.Parent] {
		if login.from <= approved.Stamp && approved.Stamp <= login.to {
			active = append(active, login)
		}
	}
	return active
}

func (h *History) addRevocation(r *fleet.AuditRecord, at int64) error {
	req, err := entry.ParseRevokeLease([]byte(r.Detail["Request"]))
	if err != nil {
		return err
	}

	var revoked []*pastLease
	if named := h.leases.byKey[req.Key().ID().String()]; named != nil {
		revoked = append(revoked, named)
	}
	if req.Person {
		revoked = append(revoked, h.leases.logins[fleet.OperatorName(req.Name)]...)
	}
	for _, l := range revoked {
		l.to = min(l.to, at)
	}
	return nil
}

// addStoredLeases adds the leases that are older than the trail, if the state still has them.
func (h *History) addStoredLeases() {
	if !h.trimmed {
		return
	}
	for _, stored := range h.store.Leases() {
		life := period{stored.Created, stored.End()}
		if renewal := h.leases.byKey[stored.Key.ID().String()]; renewal != nil {
			life.to = renewal.from
		}
		if stored.Created <= h.start && life.overlaps(h.period) {
			h.leases.all = append(h.leases.all, &pastLease{period: life, lease: stored})
		}
	}
}

// leaseHolders yields the periods in which a lease can have worked, each with its holder.
func (h *History) leaseHolders(l *pastLease) iter.Seq2[period, holderAt] {
	return func(yield func(period, holderAt) bool) {
		var logouts []int64
		for _, login := range l.requesters {
			logouts = append(logouts, login.to)
		}
		slices.Sort(logouts)

		for _, life := range l.within(h.period).splitAt(logouts) {
			if !yield(life, func(stamp int64) *holder { return h.leaseAt(l, stamp) }) {
				return
			}
		}
	}
}

// leaseAt returns the holder of a lease at a time, or nil if it did not work.
func (h *History) leaseAt(l *pastLease, stamp int64) *holder {
	works, sure := h.issuersAllow(l.lease, stamp)
	if !works {
		return nil
	}

	var found *holder
	if len(l.requesters) == 0 {
		found = h.evaluate(stamp, l.lease)
	}
	for _, login := range l.requesters {
		viaLogin, loginSure := h.approvedAt(l.lease, login, stamp)
		sure = sure && loginSure
		if viaLogin != nil && (found == nil || viaLogin.Until > found.Until) {
			found = viaLogin
		}
	}

	if found != nil && !sure {
		found.row.How = join(found.row.How, maybeSuspended)
	}
	return found
}

// approvedAt returns the holder of approved access if a certain login asked for it, and whether that surely worked.
func (h *History) approvedAt(approved *state.Lease, login *pastLease, stamp int64) (_ *holder, sure bool) {
	works, sure := h.issuersAllow(login.lease, stamp)
	if !works || stamp >= login.to {
		return nil, false
	}

	ofLogin := *approved
	ofLogin.ParentKey = login.lease.Key.ID()
	found := h.evaluate(stamp, &ofLogin, login.lease)
	return found, sure && found != nil
}

// evaluate returns the holder of a lease at a time, or nil if its parent or its roles did not allow it.
func (h *History) evaluate(stamp int64, l *state.Lease, logins ...*state.Lease) *holder {
	view := h.store.WithLeases(append(logins, l)...)
	o, err := view.PrincipalAt(l.Name, l.Key.ID(), stamp)
	if err != nil {
		return nil
	}

	row := leaseRow(view, l)
	if l.Login != nil {
		row.How = "logged in" // its groups are unknown
	}
	return newHolder(o, row)
}

// issuersAllow reports whether the provider and the voters that issued a lease still stood behind it at a
// time. The state checks this only for the present.
func (h *History) issuersAllow(l *state.Lease, stamp int64) (works, sure bool) {
	byVoters, votersSure := h.votersAllow(l, stamp)
	byProvider, providerSure := h.providerAllows(l, stamp)
	return byVoters && byProvider, votersSure && providerSure
}

func (h *History) votersAllow(l *state.Lease, stamp int64) (works, sure bool) {
	if l.Attestation == nil {
		return true, true
	}
	if h.nextRecovery(l.Stamp) <= stamp {
		return false, true
	}

	signers, voters := h.votersAt(l.Stamp), h.votersAt(stamp)
	if signers == nil {
		return true, voters == nil
	}
	remaining := 0
	for _, id := range signers {
		if slices.Contains(voters, id) {
			remaining++
		}
	}
	return remaining >= identity.ThresholdFor(len(voters)), remaining == len(signers)
}

func (h *History) providerAllows(l *state.Lease, stamp int64) (works, sure bool) {
	if l.Login == nil {
		return true, true
	}
	name := l.Login.Provider
	if h.providerRemoval(name, l.Stamp) <= stamp {
		return false, true
	}
	original, current := h.providerAt(name, l.Stamp), h.providerAt(name, stamp)
	if original == nil || current == nil {
		return true, original == current
	}

	// Assume that the person was in every group that gave one of their roles. The result is sure if each
	// of those still gives what it gave.
	login := *l.Login
	login.Groups = nil
	sure = true
	for _, g := range original.Groups {
		stillGiven, _ := sso.Roles(current, []string{g.Group})
		for _, role := range g.Roles {
			if slices.Contains(l.Roles, role) {
				login.Groups = append(login.Groups, g.Group)
				sure = sure && slices.Contains(stillGiven, role)
			}
		}
	}

	assumed := *l
	assumed.Login = &login
	return assumed.ConflictWith(current) == "", sure
}
