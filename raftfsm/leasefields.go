package raftfsm

// This file derives the fields of a lease, which gives a key temporary permissions, from its signed
// request. The signature determines the lease's parent, which is the principal that issued it. It is
// either a proof from one operator or console, or an attestation from the voters. leases.go lists the
// kinds of leases.

import (
	"cmp"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/spec/sso"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// populateLease fills in the fields of a lease that follow from its request, and its proof or attestation.
func populateLease(l *state.Lease) error { return populateLeaseAt(l, l.Stamp) }

// populateStoredLease is populateLease for a lease in a snapshot, which a reset may have restamped.
func (r *restorer) populateStoredLease(l *state.Lease) error {
	return populateLeaseAt(l, r.originalStamp(l.Stamp))
}

func populateLeaseAt(l *state.Lease, issued int64) error {
	if err := readLeaseRequest(l, issued); err != nil {
		return err
	}
	if l.Attestation == nil {
		return readLeaseProof(l)
	}
	return readLeaseAttestation(l)
}

func readLeaseRequest(l *state.Lease, issued int64) error {
	req, err := entry.ParseCreateLease(l.Request)
	if err != nil {
		return err
	}

	l.Name = fleet.OperatorName(req.Name)
	l.Key = req.Key()
	l.May = mayOf(req.May, req.Roles)
	l.Roles = req.Roles
	l.Until = req.Until * int64(time.Second)
	l.Login = req.Login
	l.Parent = fleet.OperatorName(req.Parent)

	if l.Until > issued+int64(entry.MaxLeaseLife) {
		return fleet.Errorf(fleet.Invalid, "a lease can last at most %d days", entry.MaxLeaseLife/(24*time.Hour)).
			WithHint("for longer access, use: fleet operator add NAME --until DATE")
	}
	return nil
}

// readLeaseProof sets the parent of a lease that an operator signed: the service account that
// the request names, or else the signer.
func readLeaseProof(l *state.Lease) error {
	p, err := identity.ParseProof(l.Proof)
	if err != nil {
		return err
	}

	switch {
	case l.Parent != "": // readLeaseRequest found a service account in the request
		l.ParentKey = state.ServiceKey(l.Parent)
		l.Creator = cmp.Or(l.Creator, p.Operator) // a renewed lease keeps its first creator
	case l.Creator != "":
		return fleet.Errorf(fleet.Invalid, "lease %q has a creator, but no service account", l.Name)
	default:
		l.Parent = p.Operator
		l.ParentKey = p.Key
	}
	return nil
}

// readLeaseAttestation sets the parent of a lease that voters signed.
func readLeaseAttestation(l *state.Lease) error {
	attested, err := l.Attestation.Parse(l.Request)
	if err != nil {
		return err
	}

	// Voters sign only new logins and approved requests. They never renew a lease, or issue one for a
	// service account.
	isLogin := l.Login != nil && attested.Execution == ""
	isApprovedAccess := l.Login == nil && attested.Execution != "" && len(l.Roles) == 1
	knownPurpose := isLogin || isApprovedAccess
	renewed := l.Created != l.Stamp
	ofService := l.Parent != "" || l.Creator != ""
	if !knownPurpose || l.Proof != nil || renewed || ofService {
		return fleet.Errorf(fleet.Invalid, "lease %q is signed by voters, but is not a valid login or approved access request", l.Name)
	}

	l.Execution = attested.Execution
	l.Epoch = attested.Epoch
	if isLogin {
		l.Parent = fleet.OperatorName(fleet.ProviderPrefix + l.Login.Provider)
		l.ParentKey = sso.ID(l.Login)
	} else {
		l.Parent = attested.Operator
		l.ParentKey = attested.Key
	}
	return nil
}
