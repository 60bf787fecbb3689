package state

import (
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/raftfsm/entry"
)

// Lease gives a key permissions until a time. It works only while its issuer exists, and the
// issuer depends on the kind of lease:
//
//   - An ordinary lease depends on its parent, an operator or a service account.
//   - An OIDC login is signed by the voters, and depends only on its identity provider.
//   - A directory (LDAP) login depends on its provider, and on the operator whose console issued it.
//   - An approved request for a role is signed by the voters, and depends on the operator or login
//     that made the request.
//
// Times are in Unix nanoseconds.
type Lease struct {
	Stamp   int64  `msgpack:"s"` // when the lease was created or last renewed
	Request []byte `msgpack:"q"`
	Proof   []byte `msgpack:"p"`
	Created int64  `msgpack:"c"`
	Revoked int64  `msgpack:"r,omitempty"` // when the lease was revoked, or 0
	Review  int64  `msgpack:"v"`           // when to check next whether it can be deleted

	// Withdrawn is when access was taken away, in the two cases that Revoked cannot express. For a
	// login, a logout sets Revoked too, so only Withdrawn shows a real revocation. A lease that has
	// already expired gets no Revoked, but work that it started may still have to be stopped.
	Withdrawn int64 `msgpack:"w,omitempty"`

	// Attestation replaces Proof if voters signed the lease: for an OIDC login, or an approved
	// request for a single role.
	Attestation *entry.Attestation `msgpack:"a,omitempty"`

	// Creator is set if the parent is a service account. It is the operator who first issued the
	// lease, and so has seen its key.
	Creator fleet.OperatorName `msgpack:"cr,omitempty"`

	// The remaining fields are read from the request and the proof.

	Name      fleet.OperatorName `msgpack:"-"`
	Key       fleet.PublicKey    `msgpack:"-"`
	May       []string           `msgpack:"-"`
	Roles     []string           `msgpack:"-"`
	Until     int64              `msgpack:"-"`
	Parent    fleet.OperatorName `msgpack:"-"`
	ParentKey fleet.KeyID        `msgpack:"-"`
	Login     *fleet.Login       `msgpack:"-"` // set for a login; if Attestation is also set, ParentKey holds the person's ID
	Execution string             `msgpack:"-"` // for an approved request, the ID of the execution that granted it
	Epoch     uint32             `msgpack:"-"` // the trust epoch in which the voters signed Attestation
}

func (l *Lease) isOIDCLogin() bool { return l.Login != nil && l.Attestation != nil }

func (l *Lease) isApprovedRequest() bool { return l.Login == nil && l.Attestation != nil }

func (l *Lease) hasServiceParent() bool { return l.Creator != "" }

// End returns when a lease expires or was revoked.
func (l *Lease) End() int64 {
	if l.Revoked != 0 {
		return l.Revoked
	}
	return l.Until
}

func leaseKey(l *Lease) string {
	id := l.Key.ID()
	return string(id[:])
}

func leaseNameKey(name fleet.OperatorName, end int64) string {
	return string(name) + "\x00" + sortableKey(end)
}

// Lease returns the lease with a key, which may have ended, or nil.
func (v View) Lease(key fleet.KeyID) *Lease { return first[Lease](v, "leases", "id", string(key[:])) }

// Leases returns all stored leases, by key ID.
func (v View) Leases() []*Lease { return all[Lease](v, "leases", "id") }

// LeaseNamed returns the lease with this name that has not ended at stamp and whose
// parent still exists, or nil.
func (v View) LeaseNamed(name fleet.OperatorName, stamp int64) *Lease {
	// The index is ordered by name and then by end, so this skips the leases that have ended.
	it, err := v.begin().LowerBound("leases", "name", leaseNameKey(name, stamp+1))
	if err != nil {
		panic(err) // the schema is a constant
	}

	for l := range rowsOf[Lease](it) {
		if l.Name != name {
			break
		}
		if v.LeaseInUse(l, stamp) {
			return l
		}
	}
	return nil
}

// LeaseInUse reports whether a lease is active or suspended at stamp.
func (v View) LeaseInUse(l *Lease, stamp int64) bool {
	return l.Revoked == 0 && stamp < l.Until && v.hasIssuer(l)
}

// hasIssuer reports whether the operator, provider or login that a lease depends on still exists.
func (v View) hasIssuer(l *Lease) bool {
	if login := v.loginOf(l); login != nil {
		return login.Revoked == 0 && v.hasIssuer(login)
	}

	switch {
	case l.Login != nil && !v.hasProvider(l):
		return false
	case l.isOIDCLogin():
		return true // it has no parent
	case l.hasServiceParent():
		return v.serviceOf(l, Present) != nil
	default:
		return v.OperatorByKey(l.ParentKey) != nil
	}
}

// ServiceKey is the ParentKey of the leases of a service account, which has no key.
func ServiceKey(name fleet.OperatorName) (id fleet.KeyID) {
	sum := fleet.Sum([]byte("fleet service account v1 " + name))
	copy(id[:], sum[:])
	return id
}

// serviceOf returns the service account of a lease at a time, or nil. A later account with the
// same name does not count.
func (v View) serviceOf(l *Lease, stamp int64) *fleet.Operator {
	if o := v.ServiceAccountAt(l.Parent, stamp); o != nil && o.Created <= l.Created {
		return o
	}
	return nil
}

// IsParent reports whether a lease depends on an operator, a service account or any login of a person.
func (v View) IsParent(o *fleet.Operator, l *Lease) bool {
	if l.hasServiceParent() {
		return o.Service() && o.Name == l.Parent && o.Created <= l.Created
	}
	return v.Holds(o, l.ParentKey)
}

// loginOf returns the login that asked for an approved lease, or nil.
func (v View) loginOf(l *Lease) *Lease {
	if l.Execution == "" {
		return nil
	}
	if login := v.Lease(l.ParentKey); login != nil && login.Login != nil {
		return login
	}
	return nil
}

// LoginBehind returns l if it is a login, or else the login that asked for it, or nil.
func (v View) LoginBehind(l *Lease) *Lease {
	if l.Login != nil {
		return l
	}
	return v.loginOf(l)
}

// LeaseStatus returns one of the values of fleet.LeaseView.Status.
func (v View) LeaseStatus(l *Lease, now int64) string {
	revokedAfterExpiry := l.Withdrawn != 0 && l.Login == nil
	switch {
	case l.Revoked != 0, revokedAfterExpiry:
		return fleet.LeaseRevoked
	case now >= l.Until:
		return fleet.LeaseExpired
	case !v.hasIssuer(l):
		return fleet.LeaseRevoked
	}

	holder, err := v.leaseHolder(l, Present)
	if err != nil {
		return fleet.LeaseSuspended
	}
	if !holder.Over(now) {
		return fleet.LeaseActive
	}

	// The holder expired before l.Until, either with the parent or at a role's maximum duration.
	// Only the former can be undone, by extending the parent's expiry.
	if holder.EndsWithParent {
		return fleet.LeaseSuspended
	}
	return fleet.LeaseExpired
}

// WatchLeases returns a channel that is closed when a lease changes.
func (v View) WatchLeases() <-chan struct{} { return v.watch("leases") }

type leaseCount struct {
	parent fleet.KeyID
	n      int
}

// LeaseCount returns how many leases of an operator key are stored.
func (v View) LeaseCount(parent fleet.KeyID) int {
	if row := first[leaseCount](v, "leasecounts", "id", string(parent[:])); row != nil {
		return row.n
	}
	return 0
}

// PutLease adds or replaces a lease.
func (t *Txn) PutLease(l *Lease) {
	if t.Lease(l.Key.ID()) == nil {
		t.put("leasecounts", &leaseCount{l.ParentKey, t.LeaseCount(l.ParentKey) + 1})
	}
	t.put("leases", l)
}

// WithLeases returns a private copy of the state that has these leases, so that one which was deleted
// long ago can be evaluated.
func (s *Store) WithLeases(leases ...*Lease) View {
	private := s.Snapshot()
	txn := private.Write()
	for _, l := range leases {
		txn.PutLease(l)
	}
	txn.Commit()
	return private.View
}

// DeleteLease removes a stored lease.
func (t *Txn) DeleteLease(l *Lease) {
	t.remove("leases", l)
	t.put("leasecounts", &leaseCount{l.ParentKey, t.LeaseCount(l.ParentKey) - 1})
}

// LeasesToReview returns at most limit leases whose Review is before stamp.
func (v View) LeasesToReview(stamp int64, limit int) (due []*Lease) {
	it, err := v.begin().Get("leases", "review")
	if err != nil {
		panic(err) // the schema is a constant
	}

	for l := range rowsOf[Lease](it) {
		if l.Review >= stamp || len(due) >= limit {
			break
		}
		due = append(due, l)
	}
	return due
}

// HasSigned reports whether a stored request was signed with a key.
func (v View) HasSigned(key fleet.KeyID) bool {
	return first[Request](v, "requests", "signer", string(key[:])) != nil ||
		first[defined[*DefineRequest]](v, "definedrequests", "signer", string(key[:])) != nil
}

// signerKey returns the signer index key for a proof, or false for a host-signed request,
// which has no proof.
func signerKey(proof []byte) (string, bool) {
	if proof == nil {
		return "", false
	}
	p, err := identity.ParseProof(proof)
	if err != nil {
		return "", false
	}
	return string(p.Key[:]), true
}
