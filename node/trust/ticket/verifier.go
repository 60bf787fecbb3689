package ticket

import (
	"bytes"
	"sync/atomic"

	"fleet/node/identity"
)

// A Verifier remembers the last ticket that it accepted, with the trust.json that it used. A host
// checks a relayed ticket twice: to pass it on, and to run it. A nil Verifier remembers nothing.
type Verifier struct{ last atomic.Pointer[verified] }

type verified struct {
	trust  *identity.Trust
	signed []byte
}

// Verify returns the result of Signed.Verify.
func (v *Verifier) Verify(s *Signed, trust *identity.Trust) (*Ticket, error) {
	if v == nil {
		return s.Verify(trust)
	}

	signed := s.Encode()
	last := v.last.Load()
	if last != nil && last.trust == trust && bytes.Equal(last.signed, signed) {
		return Parse(s.Ticket)
	}

	t, err := s.Verify(trust)
	if err == nil && signed != nil {
		v.last.Store(&verified{trust, signed})
	}
	return t, err
}
