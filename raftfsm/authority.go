package raftfsm

import (
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// MaxNonces is how many proofs of one operator key may be unexpired at a time:
// two hundred each second, for as long as a proof can last.
const MaxNonces = 1 << 17

// Authorize checks that an operator asked for an operation with exactly this
// request, and may: the proof's form, fleet, operation and request digest, the
// operator's row and key, the signature, the times, and the operator's rights.
// Stamp is the time of the decision. It does not look whether the proof was
// used before. Apply calls it for every signed entry, and a proposer may.
//
// Rights are compared here and not in a table of operations that could change
// with a release: voters of two releases must decide alike.
func Authorize(v state.View, operation string, stamp int64, request, proof []byte) (*identity.SignedProof, *fleet.Operator, error) {
	return authorizeSince(v, v.Trust(), operation, stamp, request, proof)
}

// authorizeSince is Authorize, but accepts all root keys from that of oldest on. Nil means the first.
func authorizeSince(v state.View, oldest *identity.Trust, operation string, stamp int64, request, proof []byte) (*identity.SignedProof, *fleet.Operator, error) {
	find := v.Principal
	if operation == entry.KindAppointOperator.Operation() {
		find = func(name fleet.OperatorName, key fleet.KeyID) (*fleet.Operator, error) {
			roots, replaced := v.Trust().Succession.Keys(v.Fleet().Root), 0
			if oldest != nil {
				replaced = oldest.Succession.Changes()
			}
			if slices.ContainsFunc(roots[:replaced], func(k fleet.PublicKey) bool { return k.ID() == key }) {
				return nil, v.Trust().CheckRoot(nil)
			}
			return &fleet.Operator{Name: name, Keys: roots[replaced:], May: []string{entry.AllOperations}}, nil
		}
	}
	return authorize(v, find, v.Features(), operation, stamp, request, proof)
}

// Feature levels from which on entries that there were before mean more.
const (
	ownCancels = 4 // who may send commands may cancel his own
	visits     = 4 // who may open sessions may send the commands that are some
	repeatable = 4 // an operator who is as he shall be, or gone already, is no error
)

// authorize is Authorize with the way to find an operator's row, and the feature
// level at the time.
func authorize(v state.View, find func(fleet.OperatorName, fleet.KeyID) (*fleet.Operator, error), level uint32, operation string, stamp int64,
	request, proof []byte) (*identity.SignedProof, *fleet.Operator, error) {
	refuse := func(format string, args ...any) (*identity.SignedProof, *fleet.Operator, error) {
		return nil, nil, fleet.Errorf(fleet.Unauthenticated, format, args...)
	}
	p, err := identity.ParseProof(proof)
	if err != nil {
		return refuse("cannot parse the proof: %w", err)
	}
	if id := v.Fleet().ID; p.Fleet != id {
		return refuse("the proof is for fleet %s, this is fleet %s", p.Fleet, id)
	}
	if p.Operation != operation {
		return refuse("the proof is for %s, not for %s", p.Operation, operation)
	}
	if p.Body != fleet.Sum(request) {
		return refuse("the request does not match its signature")
	}
	op, err := find(p.Operator, p.Key)
	if err != nil {
		return nil, nil, err
	}
	i := slices.IndexFunc(op.Keys, func(k fleet.PublicKey) bool { return k.ID() == p.Key })
	if i < 0 {
		return refuse("key %s does not belong to operator %q", p.Key, p.Operator)
	}
	if err := p.Verify(op.Keys[i]); err != nil {
		return nil, nil, err
	}
	if err := checkLifetime(p.NotAfter, stamp); err != nil {
		return nil, nil, err
	}
	if op.Over(stamp) && op.Parent != "" {
		return refuse("%s", op.Expiry())
	}
	if op.Over(stamp) {
		return refuse("the permissions of operator %q expired at %s", op.Name, formatTime(op.Until))
	}
	if op.Parent != "" && (changesAccess(operation) || operation == entry.KindCreateLease.Operation()) {
		return nil, nil, fleet.CodeErrorf(fleet.Denied, "AccessDeniedException", "lease %q may not %s: a lease cannot change operators, roles or leases", op.Name, operation).Because(fleet.MissingPermission.For(operation))
	}
	if !may(op, operation, level, request) {
		return nil, nil, fleet.CodeErrorf(fleet.Denied, "AccessDeniedException", "operator %q may not %s", op.Name, operation).Because(fleet.MissingPermission.For(operation))
	}
	return p, op, nil
}

// may reports whether an operator's row allows an operation. Who may send commands
// may cancel: mayCancel sees to it that it is his own. So may who may open sessions.
func may(op *fleet.Operator, operation string, level uint32, request []byte) bool {
	_, without := lacks(op, []string{operation})
	switch {
	case !without, operation == entry.KindRevokeLease.Operation(), operation == policy.SignalExecution: // their handlers decide whose
		return true
	case op.Limited(): // the limits are checked in confine.go
		p := policy.Of(op)
		ofCommands := operation == policy.SendCommand || operation == policy.CancelCommand
		return p.Has(operation) || ofCommands && (p.Has(policy.SendCommand) || p.Has(policy.StartSession))
	case operation == entry.KindCancelCommand.Operation() && level >= ownCancels:
		_, without = lacks(op, []string{entry.KindSendCommand.Operation()})
		return !without || slices.ContainsFunc(op.May, entry.OfSession)
	case operation == entry.KindSendCommand.Operation() && level >= visits:
		return mayVisit(op, request)
	}
	return false
}

// changesAccess reports whether an operation is stored as an appointment.
func changesAccess(operation string) bool {
	return slices.Contains([]string{"CreateOperator", "PutOperator", "DeleteOperator", "AppointOperator", entry.DefineOperation + fleet.RoleType}, operation)
}

// checkLifetime accepts a proof that has not ended at stamp and does not last
// longer than proofs may.
func checkLifetime(notAfter, stamp int64) error {
	const clock = "compare the signing machine's clock with fleet time"
	if notAfter < stamp {
		return fleet.Errorf(fleet.Expired, "the signed request expired at %s; fleet time is %s",
			formatTime(notAfter), formatTime(stamp)).WithHint(clock)
	}
	// notAfter is foreign and may be any number; stamp is not.
	if notAfter > stamp+int64(identity.ProofLifetime) {
		return fleet.Errorf(fleet.Expired, "the signed request is valid until %s, more than %s after fleet time %s",
			formatTime(notAfter), identity.ProofLifetime, formatTime(stamp)).WithHint(clock)
	}
	return nil
}

// authority is the body of an entry that an operator signed.
type authority interface {
	entry.Body
	Signed() *entry.Authority
}

// signed makes a handler for a kind that operators sign: do makes the change
// and names the object, answer reads the object for the answer. A proof is
// used once; who sends it again gets the answer again.
func signed[B authority](do func(*step, B, *fleet.Operator) (object string, err error),
	answer func(*step, string) any) handler {
	return func(s *step, body entry.Body) (any, error) {
		kind, a := body.Kind(), body.(B).Signed()
		operation := kind.Operation()
		if e, ok := body.(*entry.Define); ok {
			operation = e.Operation()
		}
		stamp := a.Stamp
		if s.Features() >= entry.RoleLevel && changesAccess(operation) {
			// With a stamp of its own, the change is ordered against every stored request.
			stamp = max(stamp, s.LastStamp()+1)
		}
		s.at(stamp)
		p, op, err := Authorize(s.View, operation, s.stamp, a.Request, a.Proof)
		if err != nil {
			return nil, err
		}
		if used := s.usedBy(p); used != nil {
			if used.Kind != kind || used.Body != p.Body {
				return nil, fleet.CodeErrorf(fleet.Conflict, fleet.CodeNonceReused, "the nonce of this request was used for another request")
			}
			return answer(s, used.Object), nil
		}
		if s.NonceCount(p.Key) >= MaxNonces {
			return nil, fleet.Errorf(fleet.Throttled, "operator %q made more than %d requests in %s",
				op.Name, MaxNonces, identity.ProofLifetime).WithHint("wait a few minutes")
		}
		if err := confine(s.View, op, s.stamp).check(operation, a.Request); err != nil {
			return nil, err
		}
		object, err := do(s, body.(B), op)
		if err != nil {
			return nil, err
		}
		s.by, s.object = op, object
		s.PutNonce(&state.Nonce{Key: p.Key, Nonce: p.Nonce, NotAfter: p.NotAfter, Kind: kind, Body: p.Body, Object: object})
		return answer(s, object), nil
	}
}

// keep remembers what was signed for an object.
func (s *step) keep(kind entry.Kind, object string, a *entry.Authority) {
	s.PutRequest(&state.Request{Kind: kind, Object: object, Stamp: s.stamp, Request: a.Request, Proof: a.Proof})
}

func formatTime(ns int64) string { return time.Unix(0, ns).UTC().Format(time.RFC3339) }
