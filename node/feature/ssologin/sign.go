package ssologin

// A login, and the list of identity providers, are valid only with the signatures of k voters,
// where k is the fleet's trust threshold. The voter that a client reaches collects them.
//
// That voter could be compromised, so it sends the others only the inputs, such as the ID token.
// Each verifies them, builds the statement from its own state, and returns just a signature. The
// signature counts only if both voters arrived at the same bytes.

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"strings"
	"time"

	"fleet/node/command/cosign"
	"fleet/node/feature/oidc"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/node/spec/sso"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Answer registers the RPC handlers that other voters call to request signatures.
func (s *Service) Answer(server *rpc.Server) {
	rpc.MethodProviders.Handle(server, rpc.IgnorePeer(s.signProviders))
	rpc.MethodLogin.Handle(server, rpc.IgnorePeer(s.signLogin))
}

// signProviders signs this voter's list of identity providers. It first catches up with the log,
// so that the asking voter cannot obtain a signature for an older list.
func (s *Service) signProviders(ctx context.Context, req *rpc.ProvidersRequest) (*rpc.SignatureResponse, error) {
	store, err := s.Read(ctx)
	if err != nil {
		return nil, err
	}
	offers, err := offersOf(ctx, store.Snapshot().View, req.Discover)
	if err != nil {
		return nil, err
	}
	statement := identity.ProvidersStatement(store.Fleet().ID, req.Challenge, offers)
	return &rpc.SignatureResponse{Signature: s.QuorumKey().Sign(identity.UseProviders, statement)}, nil
}

// signLogin verifies a login with its identity provider, and signs the lease that it yields.
func (s *Service) signLogin(ctx context.Context, req *rpc.LoginRequest) (*rpc.SignatureResponse, error) {
	if off := s.Stamp().Sub(time.Unix(0, req.Stamp)).Abs(); off > cosign.Freshness {
		return nil, fleet.Errorf(fleet.Expired, "its clock differs by %s", off.Round(time.Second))
	}

	store, err := s.Read(ctx)
	if err != nil {
		return nil, err
	}
	v := store.Snapshot().View
	config, provider, err := discover(ctx, v, req.Provider)
	if err != nil {
		return nil, err
	}
	defer provider.Close()

	var unused fleet.FinishLoginResult // only the voter that answers the client needs it
	login, err := s.buildLeaseEntry(ctx, v, config, provider, req, &unused)
	if err != nil {
		return nil, err
	}
	return &rpc.SignatureResponse{Signature: s.QuorumKey().Sign(identity.UseEffect, login.Attestation.Statement)}, nil
}

// buildLeaseEntry verifies the tokens in req, and returns the log entry that creates their lease, without
// signatures. It fills in result even if a later check fails, so that a refusal can name the person.
func (s *Service) buildLeaseEntry(
	ctx context.Context, v state.View, config *fleet.IdentityProvider, provider *oidc.Provider,
	req *rpc.LoginRequest, result *fleet.FinishLoginResult,
) (*entry.Login, error) {
	// The nonce binds the token to the lease's key, so a voter cannot reuse it for a key of its own.
	trust := v.Trust()
	tokens := oidc.Tokens{ID: req.IDToken, Access: req.AccessToken}
	nonce := sso.Nonce(trust.Fleet, req.Provider, req.Key, req.Seconds)
	person, err := provider.Verify(ctx, tokens, nonce, s.Now())
	if err != nil {
		return nil, err
	}
	result.Person = *person
	if v.Lease(req.Key.ID()) != nil {
		return nil, fleet.Errorf(fleet.Conflict, "this login was already used").WithHint("log in again")
	}

	login := sso.LoginOf(req.Provider, config, person)
	plan, err := raftfsm.PlanLogin(v, &login, req.Seconds, req.Stamp)
	if err != nil {
		return nil, err
	}
	result.PlanLoginResult = *plan

	request, err := json.Marshal(entry.CreateLeaseV1{
		Name:      string(plan.Name),
		PublicKey: base64.StdEncoding.EncodeToString(req.Key[:]),
		Roles:     plan.Roles,
		Until:     plan.Until,
		Login:     &login,
	})
	if err != nil {
		return nil, err
	}

	effect := entry.Effect{
		Signers: entry.Signers{Fleet: trust.Fleet, Epoch: trust.Epoch, TrustVersion: trust.Version, Stamp: req.Stamp},
		Kind:    entry.KindCreateLease,
		Body:    fleet.Sum(request),
	}
	return &entry.Login{Request: request, Attestation: entry.Attestation{Statement: effect.Encode()}}, nil
}

// collectSignatures signs a message, and calls method on the other voters until it has k signatures or, with
// waitForAll, until all have answered. declined lists the reasons of voters that did not sign.
func collectSignatures[Req any](
	ctx context.Context, s *Service, trust *identity.Trust, use identity.Use, message []byte,
	method rpc.Op[Req, rpc.SignatureResponse], req *Req, waitForAll bool,
) (signatures []identity.KeySignature, declined []string, _ error) {
	signatures, declined = cosign.Poll[Req]{
		Use:        use,
		Statement:  message,
		Method:     method,
		Inputs:     req,
		Mismatch:   "its signature does not match the expected login data; if no provider or role has just changed, check that all voters run the same release",
		WaitForAll: waitForAll,
	}.Run(ctx, s, trust)

	if len(signatures) < trust.K {
		return nil, declined, fleet.Errorf(fleet.Unavailable, "%d voters must agree on a login; %s", trust.K, strings.Join(declined, "; "))
	}
	return signatures, declined, nil
}
