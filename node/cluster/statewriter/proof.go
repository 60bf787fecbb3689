package statewriter

// A proof is an operator's signature of one request. It covers the fleet, the operation, the digest
// of the body and an expiry time. This file checks proofs before a request is proposed. Each voter
// checks them again when it applies the log entry (Apply).

import (
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/spec/sso"
	"fleet/node/trust/authz"
)

// authenticate checks the proof and permission as Apply would, to avoid wasting a log entry.
func (w *Writer) authenticate(operation string, body, proof []byte) error {
	p, err := identity.ParseProof(proof)
	if err != nil {
		return err
	}
	store := w.cfg.FSM.Store()
	operator, err := store.Principal(p.Operator, p.Key)
	if err != nil {
		return err
	}

	// A preview has no real signature. Its caller has already authenticated the operator.
	if !w.cfg.FSM.IsDraft() {
		if err := VerifyProof(p, store.Fleet().ID, operator, operation, fleet.Sum(body), w.cfg.Now()); err != nil {
			return err
		}
		if err := store.TimeResets().CheckProof(&p.Proof, w.cfg.Now().UnixNano()); err != nil {
			return err
		}
	}
	return authz.Allowed(*operator, operation)
}

// signer returns the principal whose proof authenticate has accepted.
func (w *Writer) signer(proof []byte) (*fleet.Operator, error) {
	p, err := identity.ParseProof(proof)
	if err != nil {
		return nil, err
	}
	return w.cfg.FSM.Store().Principal(p.Operator, p.Key)
}

// VerifyProof checks that a proof was signed by one of the operator's keys, for this fleet,
// operation and body, and is valid at now. It does not check for replay. If the cause is clock
// skew, the error says so.
func VerifyProof(p *identity.SignedProof, id fleet.ID, operator *fleet.Operator, operation string,
	body fleet.Digest, now time.Time) error {
	var key fleet.PublicKey
	for _, k := range operator.Keys {
		if k.ID() == p.Key {
			key = k
		}
	}
	if key.IsZero() {
		return fleet.Errorf(fleet.Unauthenticated, "operator %s has no key %s", operator.Name, p.Key)
	}
	if err := p.Verify(key); err != nil {
		return err
	}
	if err := CheckUnexpired(operator, now); err != nil {
		return err
	}

	switch {
	case p.Fleet != id:
		return fleet.Errorf(fleet.Unauthenticated, "the request is for another fleet (%s)", p.Fleet)
	case p.Operation != operation:
		return fleet.Errorf(fleet.Unauthenticated, "the request was signed for %.64s, not %s", p.Operation, operation)
	case p.Body != body:
		return fleet.Errorf(fleet.Unauthenticated, "the request does not match its signature")
	}

	left := time.Unix(0, p.NotAfter).Sub(now)
	if left < 0 {
		return fleet.Errorf(fleet.Expired, "the signed request expired %s ago in fleet time (%s)",
			(-left).Round(time.Second), formatUTC(now)).
			WithHint("set the clock on the signing machine, then try again")
	}
	if left > identity.ProofLifetime {
		return fleet.Errorf(fleet.Expired,
			"the signed request is dated in the future: the signer's clock is at least %s ahead of fleet time (%s)",
			(left - identity.ProofLifetime).Round(time.Second), formatUTC(now)).
			WithHint("set the clock on the signing machine, then try again")
	}
	return nil
}

// CheckUnexpired returns an error if a login, lease or operator has expired at now.
func CheckUnexpired(operator *fleet.Operator, now time.Time) error {
	if !operator.Over(now.UnixNano()) {
		return nil
	}

	err := fleet.Errorf(fleet.Unauthenticated, "%s", operator.Expiry())
	switch {
	case operator.Login != nil:
		return err.WithHint(sso.LoginHint)
	case operator.Parent != "":
		return err.WithHint("ask an operator for a new one: fleet lease create")
	}
	return err.WithHint("an authorized operator can extend them with: fleet operator put %s --until DATE", operator.Name)
}

func formatUTC(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 UTC") }
