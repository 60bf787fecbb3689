package ticket

import (
	"bytes"
	"slices"
	"sync/atomic"

	"fleet/node/identity"
)

// A Verifier remembers the last ticket and the last release that it accepted, with the trust.json
// that it used. A host checks a relayed order twice: to pass it on, and to act on it. A nil Verifier
// remembers nothing.
type Verifier struct{ lastTicket, lastRelease atomic.Pointer[verified] }

type verified struct {
	trust  *identity.Trust
	signed []byte
}

func (v *verified) matches(trust *identity.Trust, signed []byte) bool {
	return v != nil && v.trust == trust && bytes.Equal(v.signed, signed)
}

// Verify returns the result of Signed.Verify.
func (v *Verifier) Verify(s *Signed, trust *identity.Trust) (*Ticket, error) {
	if v == nil {
		return s.Verify(trust)
	}

	signed := s.Encode()
	if v.lastTicket.Load().matches(trust, signed) {
		return Parse(s.Ticket)
	}

	t, err := s.Verify(trust)
	if err == nil && signed != nil {
		v.lastTicket.Store(&verified{trust, signed})
	}
	return t, err
}

// VerifyRelease returns the result of SignedRelease.Verify.
func (v *Verifier) VerifyRelease(s *SignedRelease, trust *identity.Trust) error {
	if v == nil {
		return s.Verify(trust)
	}

	signed := slices.Concat(s.Payload, s.Signature[:])
	if v.lastRelease.Load().matches(trust, signed) {
		return nil
	}

	if err := s.Verify(trust); err != nil {
		return err
	}
	v.lastRelease.Store(&verified{trust, signed})
	return nil
}
