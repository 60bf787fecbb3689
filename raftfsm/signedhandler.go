package raftfsm

// This file has the steps that all log entries with an operator's request share. Such an entry carries
// a proof, which is the operator's signature over the request, an expiry and a nonce; authority.go
// verifies it. The nonce is stored until the proof expires, so that a client can safely retry a
// request, and a replayed one has no effect.

import (
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// MaxNonces limits the unexpired proofs per operator key. It allows about 200 requests per
// second over a proof's maximum lifetime.
const MaxNonces = 1 << 17

// authority is the body of an entry that an operator signed.
type authority interface {
	entry.Body
	Signed() *entry.Authority
}

// signedHandler returns a handler for an operator-signed entry kind. do applies the change and
// returns the object's name, and answer builds the response from that name. Each proof is
// applied once; a retry only gets the response.
func signedHandler[B authority](do func(*step, B, *fleet.Operator) (object string, err error),
	answer func(*step, string) any) handler {
	return func(s *step, body entry.Body) (any, error) {
		kind := body.Kind()
		a := body.(B).Signed()
		operation := signedOperation(body)
		s.setTime(s.requestStamp(operation, a.Stamp))

		p, op, err := s.authorize(operation, a)
		if err != nil {
			return nil, err
		}

		// A retry stores no nonce, so it is answered even if the key has reached its limit.
		if used := s.Nonce(p.Key, p.Nonce); used != nil {
			if used.Kind != kind || used.Body != p.Body {
				return nil, fleet.CodeErrorf(fleet.Conflict, fleet.CodeNonceReused,
					"the nonce of this request was used for another request")
			}
			s.retry = true
			return answer(s, used.Object), nil
		}
		if s.NonceCount(p.Key) >= MaxNonces {
			return nil, fleet.Errorf(fleet.Throttled, "operator %q made more than %d requests in %s",
				op.Name, MaxNonces, identity.ProofLifetime).WithHint("wait a few minutes")
		}

		// So far, only the operation was checked. Roles can also limit the hosts and names in the request.
		if err := newConfinement(s.View, op, s.stamp).check(operation, a.Request); err != nil {
			return nil, err
		}
		object, err := do(s, body.(B), op)
		if err != nil {
			return nil, err
		}

		s.by = op // for the audit trail
		s.object = object
		s.PutNonce(&state.Nonce{Key: p.Key, Nonce: p.Nonce, NotAfter: p.NotAfter, Kind: kind, Body: p.Body, Object: object})
		return answer(s, object), nil
	}
}

// signedOperation returns the operation that an entry's proof must name.
func signedOperation(body entry.Body) string {
	if define, ok := body.(*entry.Define); ok {
		return define.Operation() // it depends on the type of the definitions
	}
	return body.Kind().Operation()
}

// requestStamp returns the time at which to apply a request, given the one in its log entry.
//
// Restoring a snapshot checks each stored request against the permissions at its time. If a change of
// permissions had the same time as an earlier request, their order would be lost. Such a change is
// therefore applied at least one nanosecond after the previous entry.
func (s *step) requestStamp(operation string, proposed int64) int64 {
	if s.Features() >= orderedAccessLevel && changesAccess(operation) {
		return max(proposed, s.LastStamp()+1)
	}
	return proposed
}

// storeRequest stores the signed request for an object.
func (s *step) storeRequest(kind entry.Kind, object string, a *entry.Authority) {
	s.PutRequest(&state.Request{Kind: kind, Object: object, Stamp: s.stamp, Request: a.Request, Proof: a.Proof})
}
