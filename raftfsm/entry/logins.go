package entry

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/node/spec/sso"
)

// MaxLogins is how many logins of one person are stored, including ended ones.
const MaxLogins = 2000

// Login gives a lease to a person whose ID token k voters have verified. The token is not in
// the entry. Request is a CreateLeaseV1 with Login.
type Login struct {
	Stamp       int64       `msgpack:"s"`
	Source      string      `msgpack:"o,omitempty"` // the client's address
	Claimed     string      `msgpack:"c,omitempty"` // see Authority.Claimed
	Request     []byte      `msgpack:"q"`
	Attestation Attestation `msgpack:"a"`
}

// Kind returns KindLogin.
func (*Login) Kind() Kind { return KindLogin }

// Check validates the fields.
func (l *Login) Check() error {
	if max(len(l.Source), len(l.Claimed)) > MaxSource {
		return fleet.Errorf(fleet.Invalid, "the source address exceeds %d bytes", MaxSource)
	}
	if _, err := l.Attestation.Parse(l.Request); err != nil {
		return err
	}
	return CheckStamp(l.Stamp)
}

// CheckLogin validates a login's fields.
func CheckLogin(l *fleet.Login) error {
	if len(l.Groups) > policy.MaxHeld {
		return invalidf(validation, "the groups of user %.80q map to more than %d roles", l.User, policy.MaxHeld)
	}

	invalid := func(text string) bool { return text == "" || len(text) > sso.MaxField }
	if invalid(l.Issuer) || invalid(l.Subject) || invalid(l.User) || slices.ContainsFunc(l.Groups, invalid) {
		return invalidf(validation, "invalid Login: the issuer, subject, user and groups must have 1 to %d bytes", sso.MaxField)
	}
	return sso.CheckName(l.Provider)
}
