package raftfsm

// Voters do not trust the leader to have checked a request. A log entry therefore carries the
// operator's request with a "proof": their signature over the fleet, the operation, the request's
// digest, an expiry and a nonce. Each voter verifies it at the entry's time, its "stamp".
//
// The signer is an operator, or a lease, which is a temporary key that has a Parent. Its permissions
// are either a plain list of operations (May), or come from roles, in which case it is Limited.

import (
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Authorize checks that an operator signed exactly this request and is permitted to perform
// the operation at stamp. It verifies the proof's format, fleet, operation, request digest,
// key, signature and expiry, but does not check for replay. Apply calls it for every signed
// entry; a proposer may call it in advance.
//
// Permissions are checked here, not against a table of operations that could change between
// releases, because voters on different releases must reach the same result.
func Authorize(v state.View, operation string, stamp int64, request, proof []byte) (*identity.SignedProof, *fleet.Operator, error) {
	return authorizeSince(v, v.Trust(), operation, stamp, request, proof)
}

// authorizeSince is like Authorize, but accepts the root key of oldest and all later root
// keys. If oldest is nil, it accepts every root key that the fleet has had.
func authorizeSince(v state.View, oldest *identity.Trust, operation string, stamp int64,
	request, proof []byte) (*identity.SignedProof, *fleet.Operator, error) {
	find := v.Principal
	if operation == entry.KindAppointOperator.Operation() {
		find = rootLookup(v, oldest)
	}
	return authorize(v, find, v.Features(), operation, stamp, request, proof)
}

// rootLookup finds the signer of a request that is signed with the root key. That key has no
// operator row, so the lookup makes one up, with the keys that authorizeSince accepts.
func rootLookup(v state.View, oldest *identity.Trust) principalLookup {
	return func(name fleet.OperatorName, key fleet.KeyID) (*fleet.Operator, error) {
		// The succession lists the fleet's root keys, oldest first. After n changes, key n is current.
		firstAccepted := 0
		if oldest != nil {
			firstAccepted = oldest.Succession.Changes()
		}
		roots := v.Trust().Succession.Keys(v.Fleet().Root)
		replaced, accepted := roots[:firstAccepted], roots[firstAccepted:]

		if slices.ContainsFunc(replaced, func(k fleet.PublicKey) bool { return k.ID() == key }) {
			// CheckRoot is called only for its error about a replaced key. Its argument stands for the
			// fleet's first root key, which is certain to be replaced here.
			return nil, v.Trust().CheckRoot(nil)
		}
		return &fleet.Operator{Name: name, Keys: accepted, May: []string{entry.AllOperations}}, nil
	}
}

// principalLookup returns the operator or lease that has a name and a key.
type principalLookup = func(fleet.OperatorName, fleet.KeyID) (*fleet.Operator, error)

// authorize implements Authorize, given an operator lookup function and the feature level to apply.
func authorize(v state.View, find principalLookup, level uint32, operation string, stamp int64,
	request, proof []byte) (*identity.SignedProof, *fleet.Operator, error) {
	p, err := parseProofFor(v, operation, request, proof)
	if err != nil {
		return nil, nil, err
	}
	op, err := find(p.Operator, p.Key)
	if err != nil {
		return nil, nil, err
	}
	if err := checkProofSigner(v, p, op, stamp); err != nil {
		return nil, nil, err
	}

	if err := checkOperation(op, operation, level, request); err != nil {
		return nil, nil, err
	}
	return p, op, nil
}

// parseProofFor parses a proof, and checks that it names this fleet, the operation and the request.
// It does not verify the signature.
func parseProofFor(v state.View, operation string, request, proof []byte) (*identity.SignedProof, error) {
	p, err := identity.ParseProof(proof)
	if err != nil {
		return nil, fleet.Errorf(fleet.Unauthenticated, "cannot parse the proof: %w", err)
	}
	if id := v.Fleet().ID; p.Fleet != id {
		return nil, fleet.Errorf(fleet.Unauthenticated, "the proof is for fleet %s, this is fleet %s", p.Fleet, id)
	}
	if p.Operation != operation {
		return nil, fleet.Errorf(fleet.Unauthenticated, "the proof is for %s, not for %s", p.Operation, operation)
	}
	if p.Body != fleet.Sum(request) {
		return nil, fleet.Errorf(fleet.Unauthenticated, "the request does not match its signature")
	}
	return p, nil
}

// checkProofSigner checks that op signed a proof, and that neither of them has expired at stamp.
func checkProofSigner(v state.View, p *identity.SignedProof, op *fleet.Operator, stamp int64) error {
	i := slices.IndexFunc(op.Keys, func(k fleet.PublicKey) bool { return k.ID() == p.Key })
	if i < 0 {
		return fleet.Errorf(fleet.Unauthenticated, "key %s does not belong to operator %q", p.Key, p.Operator)
	}
	if err := p.Verify(op.Keys[i]); err != nil {
		return err
	}

	resets := v.TimeResets()
	if err := checkLifetime(p.NotAfter, resets.Original(stamp)); err != nil {
		return err
	}
	if err := resets.CheckProof(&p.Proof, stamp); err != nil {
		return err
	}

	if expired := op.Over(stamp); !expired {
		return nil
	}
	if isLease := op.Parent != ""; isLease {
		return fleet.Errorf(fleet.Unauthenticated, "%s", op.Expiry())
	}
	return fleet.Errorf(fleet.Unauthenticated, "the permissions of operator %q expired at %s", op.Name, formatTime(op.Until))
}

// checkOperation denies an operation that a principal may not perform anywhere.
func checkOperation(op *fleet.Operator, operation string, level uint32, request []byte) error {
	managesAccess := changesAccess(operation) || operation == entry.KindCreateLease.Operation()
	if op.Parent != "" && managesAccess {
		return fleet.CodeErrorf(fleet.Denied, "AccessDeniedException",
			"lease %q may not %s: a lease cannot change operators, roles or leases", op.Name, operation).
			Because(fleet.MissingPermission.For(operation))
	}
	if !isOperationAllowed(op, operation, level, request) {
		return fleet.CodeErrorf(fleet.Denied, "AccessDeniedException", "operator %q may not %s", op.Name, operation).
			Because(fleet.MissingPermission.For(operation))
	}
	return nil
}

// isOperationAllowed reports whether an operator's permissions allow an operation. Operators who can send
// commands or open sessions can also cancel; checkCanCancel restricts that to their own commands.
func isOperationAllowed(op *fleet.Operator, operation string, level uint32, request []byte) bool {
	if hasUnrestricted(op, operation) {
		return true
	}

	// The operator lacks the unrestricted permission, but a narrower one may cover this request. A
	// session is opened by sending a command, so session permissions can stand in for SendCommand.
	switch {
	case operation == entry.KindRevokeLease.Operation(), operation == policy.SignalExecution:
		return true // their handlers check ownership

	case op.Limited(): // the limits are checked in confine.go
		p := policy.Of(op)
		if p.Has(operation) {
			return true
		}
		if operation == policy.SendCommand || operation == policy.CancelCommand {
			return p.Has(policy.SendCommand) || p.Has(policy.StartSession)
		}
		return false

	case operation == entry.KindCancelCommand.Operation() && level >= sessionPermissionsLevel:
		return hasUnrestricted(op, entry.KindSendCommand.Operation()) || slices.ContainsFunc(op.May, entry.IsSessionPermission)

	case operation == entry.KindSendCommand.Operation() && level >= sessionPermissionsLevel:
		return mayOpenSession(op, request)
	}
	return false
}

// hasUnrestricted reports whether an operator has the unrestricted permission for an operation.
func hasUnrestricted(op *fleet.Operator, operation string) bool {
	_, missing := firstMissingPermission(op, []string{operation})
	return !missing
}

// changesAccess reports whether an operation changes operators or roles.
func changesAccess(operation string) bool {
	switch operation {
	case "CreateOperator", "PutOperator", "DeleteOperator", "AppointOperator", entry.DefineOperation + fleet.RoleType:
		return true
	}
	return false
}

// checkLifetime rejects a proof that has expired at stamp or exceeds the maximum lifetime.
func checkLifetime(notAfter, stamp int64) error {
	const clock = "compare the signing machine's clock with fleet time"
	if notAfter < stamp {
		return fleet.Errorf(fleet.Expired, "the signed request expired at %s; fleet time is %s",
			formatTime(notAfter), formatTime(stamp)).WithHint(clock)
	}
	// notAfter is untrusted and could overflow, so add to stamp instead.
	if notAfter > stamp+int64(identity.ProofLifetime) {
		return fleet.Errorf(fleet.Expired, "the signed request is valid until %s, more than %s after fleet time %s",
			formatTime(notAfter), identity.ProofLifetime, formatTime(stamp)).WithHint(clock)
	}
	return nil
}

func formatTime(ns int64) string { return time.Unix(0, ns).UTC().Format(time.RFC3339) }
