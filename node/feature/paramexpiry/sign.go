package paramexpiry

// A deletion cannot be undone, and the leader alone chooses the time of a log entry. So k voters sign
// each deletion, after checking the policy against their own state and clock.

import (
	"context"
	"strings"
	"time"

	"fleet/node/command/cosign"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/node/spec/definition"
	"fleet/node/spec/parampolicy"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Answer registers the handler that the leader calls for a signature.
func (p *Part) Answer(server *rpc.Server) {
	rpc.MethodExpiry.Handle(server, rpc.IgnorePeer(p.signExpiry))
}

// signExpiry signs the deletion of a parameter if it is due.
func (p *Part) signExpiry(ctx context.Context, req *rpc.ExpiryRequest) (*rpc.SignatureResponse, error) {
	if off := p.Host.Stamp().Sub(time.Unix(0, req.Stamp)).Abs(); off > cosign.Freshness {
		return nil, fleet.Errorf(fleet.Expired, "its clock differs by %s", off.Round(time.Second))
	}

	store, err := p.Host.Read(ctx)
	if err != nil {
		return nil, err
	}
	v := store.Snapshot().View
	if v.PausedSince() != 0 {
		return nil, fleet.Errorf(fleet.Conflict, "automation is paused")
	}

	// Use the local clock, because the leader can move fleet time.
	d := v.Definition(definition.Parameter, req.Name)
	if d == nil || d.Newest().Removed || !parampolicy.Of(d).Expired(p.Host.Now()) {
		return nil, fleet.Errorf(fleet.Conflict, "the parameter has not expired by its clock")
	}
	if mayHaveLostExtension(v, d) {
		return nil, fleet.Errorf(fleet.Conflict, "a restore may have lost an extension of the parameter")
	}

	removal, err := raftfsm.ExpiryEffect(v, d, req.Stamp)
	if err != nil {
		return nil, err
	}
	return &rpc.SignatureResponse{Signature: p.Host.QuorumKey().Sign(identity.UseEffect, removal.Attestation.Statement)}, nil
}

// expiryEntry returns the log entry that deletes a parameter, with the signatures that it needs.
func (p *Part) expiryEntry(ctx context.Context, v state.View, d *fleet.Definition) (*entry.ExpireParameter, error) {
	e := &entry.ExpireParameter{Stamp: p.Host.Stamp().UnixNano(), Name: d.Name}
	removal, err := raftfsm.ExpiryEffect(v, d, e.Stamp)
	if err != nil {
		return nil, err
	}
	signatures, declined := cosign.Poll[rpc.ExpiryRequest]{
		Use:       identity.UseEffect,
		Statement: removal.Attestation.Statement,
		Method:    rpc.MethodExpiry,
		Inputs:    &rpc.ExpiryRequest{Name: d.Name, Stamp: e.Stamp},
		Mismatch:  "it has another version of the parameter",
	}.Run(ctx, p.Host, v.Trust())
	if need := v.Trust().K; len(signatures) < need {
		return nil, fleet.Errorf(fleet.Unavailable, "%d voters must agree; %s", need, strings.Join(declined, "; "))
	}

	removal.Attestation.Signatures = signatures
	e.Removal = removal
	return e, nil
}
