package api

// This file records failed attempts to authenticate in the audit trail. The client's proof is its
// signature of the binding, a value that is unique to the TLS connection (see preamble.go).

import (
	"context"
	"slices"
	"strings"

	"fleet/node/api/apicall"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/raftfsm/state"
)

const maxClaimedName = 128 // bytes of an unverified operator name that a note keeps

// noteRejection records a rejected connection. Anyone can claim a name, so the line has an
// operator only if their key, even a revoked one, signed for this very connection.
func (s *Server) noteRejection(ctx context.Context, address string, p *identity.SignedProof, binding fleet.Digest, why error) {
	switch fleet.KindOf(why) {
	case fleet.Unauthenticated, fleet.Denied, fleet.Expired:
	default:
		return // a failure such as a lost quorum is not a rejection of the caller
	}

	claimed := string(p.Operator[:min(len(p.Operator), maxClaimedName)])
	a := fleet.Activity{
		Kind:    fleet.AuditDenial,
		Action:  fleet.ActionConnect,
		Outcome: fleet.OutcomeDenied,
		Address: address,
		Detail: map[string]string{
			"Error":           apicall.ErrorCode(why),
			"ClaimedOperator": strings.ToValidUTF8(claimed, ""),
			"Key":             p.Key.String(),
		},
	}

	forThisConnection := p.Operation == identity.OperationConnect && p.Body == binding
	if store, err := s.cfg.StateWriter.Read(ctx, localRead); err == nil && forThisConnection {
		if o := signerOf(store, p); o != nil {
			a.Operator, a.Parent = o.Name, o.Parent
		}
	}
	if s.cfg.Notes != nil {
		s.cfg.Notes.Add(a)
	}
}

// signerOf returns the current or former operator or lease that signed a proof, or nil.
func signerOf(store *state.Store, p *identity.SignedProof) *fleet.Operator {
	known := []*fleet.Operator{store.Operator(p.Operator)}
	if l := store.Lease(p.Key); l != nil {
		known = append(known, l.Holder())
	}
	for _, f := range store.FormerOperators() {
		known = append(known, &f.Operator)
	}

	signed := func(k fleet.PublicKey) bool { return k.ID() == p.Key && p.Verify(k) == nil }
	for _, o := range known {
		if o != nil && o.Name == p.Operator && slices.ContainsFunc(o.Keys, signed) {
			return o
		}
	}
	return nil
}
