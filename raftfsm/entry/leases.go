package entry

import (
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
)

// CreateLease gives a key permissions until a time. Its request is a CreateLeaseV1.
type CreateLease struct{ Authority }

// Kind returns KindCreateLease.
func (*CreateLease) Kind() Kind { return KindCreateLease }

// Check validates the fields.
func (l *CreateLease) Check() error { return l.check(withoutID) }

// RevokeLease revokes a lease. Its request is a RevokeLeaseV1.
type RevokeLease struct{ Authority }

// Kind returns KindRevokeLease.
func (*RevokeLease) Kind() Kind { return KindRevokeLease }

// Check validates the fields.
func (l *RevokeLease) Check() error { return l.check(withoutID) }

// Limits of leases.
const (
	MaxLeases    = 20000 // per operator, including expired and revoked leases
	MaxLeaseLife = 90 * 24 * time.Hour

	// KeptLease is the minimum retention of an expired or revoked lease. It exceeds the lifetime
	// of a proof, so the request that created the lease cannot be replayed.
	KeptLease = time.Hour
)

// CreateLeaseV1 is the signed request for a lease.
type CreateLeaseV1 struct {
	Name      string   `json:"Name"`
	PublicKey string   `json:"PublicKey"` // Ed25519, standard base64
	May       []string `json:"May,omitempty"`
	Roles     []string `json:"Roles,omitempty"`
	Until     int64    `json:"Until"` // Unix seconds

	Login  *fleet.Login `json:"Login,omitempty"`
	Parent string       `json:"Parent,omitempty"` // a service account; see NamesAccessFields
}

// ParseCreateLease reads the request of a CreateLease.
func ParseCreateLease(b []byte) (*CreateLeaseV1, error) { return parse[CreateLeaseV1](b) }

func (r *CreateLeaseV1) check() error {
	if r.Until <= 0 || r.Until > MaxStamp/int64(time.Second) {
		return invalidf(validation, "invalid Until: a lease requires a time between 1970 and 2200 in Unix seconds")
	}
	if err := checkHolder(r.Name, r.PublicKey); err != nil {
		return err
	}

	if r.Login != nil && len(r.May) > 0 {
		return invalidf(validation, "a login has Roles, not May")
	}
	if r.Parent != "" {
		if _, err := fleet.ParseOperatorName(r.Parent); err != nil || r.Login != nil {
			return invalidf(validation, "invalid Parent %.80q: expected the name of a service account, and no Login", r.Parent)
		}
	}
	if r.Login != nil {
		if err := CheckLogin(r.Login); err != nil {
			return err
		}
	}
	return checkPermissions(r.May, r.Roles)
}

// Key returns the lease's key. It is zero unless the request was parsed.
func (r *CreateLeaseV1) Key() fleet.PublicKey { return keyOf(r.PublicKey) }

// RevokeLeaseV1 is the signed request to revoke a lease. It includes the key, because names
// are reused.
type RevokeLeaseV1 struct {
	Name      string `json:"Name"`
	PublicKey string `json:"PublicKey"`

	Person bool `json:"Person,omitempty"` // if the lease is a login, revoke all of that person's logins
}

// ParseRevokeLease reads the request of a RevokeLease.
func ParseRevokeLease(b []byte) (*RevokeLeaseV1, error) { return parse[RevokeLeaseV1](b) }

func (r *RevokeLeaseV1) check() error { return checkHolder(r.Name, r.PublicKey) }

// Key returns the lease's key. It is zero unless the request was parsed.
func (r *RevokeLeaseV1) Key() fleet.PublicKey { return keyOf(r.PublicKey) }

// checkPermissions accepts either operations or roles. They cannot be combined, because
// an operator with May reads everything.
func checkPermissions(may, roles []string) error {
	switch {
	case len(roles) == 0:
		return checkMay(may, withSessionUsers)
	case len(may) > 0:
		return invalidf(validation, "May and Roles are mutually exclusive")
	case len(roles) > policy.MaxHeld:
		return invalidf(validation, "%d Roles exceed the limit of %d", len(roles), policy.MaxHeld)
	}

	for i, name := range roles {
		if err := policy.CheckName(name); err != nil {
			return invalidf(validation, "%v", err)
		}
		if slices.Contains(roles[:i], name) {
			return invalidf(validation, "Roles lists %s twice", name)
		}
	}
	return nil
}
