// Package ssologin serves people who have no key yet. It lists the identity providers, and turns an
// OIDC authorization code into a lease, which is a temporary key with roles.
//
// The voter that a client reaches redeems the code. Then k voters each verify the ID token with the
// provider, derive the lease from their own state, and sign it. The token's nonce names the key of
// the lease, so a voter that sees a token cannot use it for a key of its own.
//
// k is the fleet's trust threshold: the number of voters that must sign.
package ssologin

import (
	"context"
	"encoding/json"
	"time"

	"fleet/node/cluster/audit"
	"fleet/node/cluster/statewriter"
	"fleet/node/command/cosign"
	"fleet/node/feature/oidc"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/clientaddr"
	"fleet/node/peer/rpc"
	"fleet/node/spec/sso"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Host is the voter that a Service runs on.
type Host interface {
	cosign.Pollster
	FSM() *raftfsm.FSM
	Read(ctx context.Context) (*state.Store, error)
	Now() time.Time   // the wall clock
	Stamp() time.Time // fleet time
	Notes() *audit.Notes
}

// Service handles single sign-on requests on a voter.
type Service struct {
	Host
	OpenSecret func(name string, sealed []byte) ([]byte, error)
	Commit     func(ctx context.Context, e *entry.Login) error
}

// Providers returns the offers of all providers as JSON, and k signatures of identity.ProvidersStatement.
func (s *Service) Providers(ctx context.Context, challenge []byte, discover string) ([]byte, []identity.KeySignature, error) {
	store, err := s.Read(ctx)
	if err != nil {
		return nil, nil, err
	}
	req := &rpc.ProvidersRequest{Challenge: challenge, Discover: discover}
	if err := req.Validate(); err != nil {
		return nil, nil, err
	}

	offers, err := offersOf(ctx, store.Snapshot().View, discover)
	if err != nil {
		return nil, nil, s.wrapWithVoterName(store, err)
	}
	statement := identity.ProvidersStatement(store.Fleet().ID, challenge, offers)
	const waitForAll = false
	signatures, _, err := collectSignatures(ctx, s, store.Trust(), identity.UseProviders, statement, rpc.MethodProviders, req, waitForAll)
	return offers, signatures, err
}

// wrapWithVoterName adds this voter's name to an error about reaching the provider.
func (s *Service) wrapWithVoterName(store *state.Store, err error) error {
	if fleet.KindOf(err) != fleet.Unavailable {
		return err
	}
	for _, voter := range store.Trust().Voters {
		if voter.Key == s.QuorumKey().Public() {
			name := store.NodeName(voter.Node)
			return fleet.Errorf(fleet.Unavailable, "voter %s: %v", name, err).WithHint("%s", fleet.HintOf(err))
		}
	}
	return err
}

// offersOf returns, as JSON, an offer for each provider: what a client needs to log in with it.
// Only the provider named nameToDiscover is contacted, to add its login URL and scopes.
func offersOf(ctx context.Context, v state.View, nameToDiscover string) ([]byte, error) {
	offers := []fleet.ProviderOffer{}
	for _, d := range v.DefinitionsOfType(fleet.ProviderType) {
		p, version, err := v.Provider(d.Name)
		if err != nil {
			continue // it was removed
		}
		offer := sso.Offer(d.Name, p, version.Content)
		if d.Name == nameToDiscover && p.OIDC != nil {
			found, err := oidc.Discover(ctx, p)
			if err != nil {
				return nil, err
			}
			found.Close()
			offer.AuthURL = found.AuthURL
			offer.Scopes = found.Scopes
		}
		offers = append(offers, offer)
	}
	return json.Marshal(offers)
}

// Finish redeems an authorization code, and commits the lease. source is the client's address.
// With req.Test, it only reports whether the login would succeed.
func (s *Service) Finish(ctx context.Context, req *fleet.FinishLoginRequest, source string) (_ *fleet.FinishLoginResult, err error) {
	store, err := s.Read(ctx)
	if err != nil {
		return nil, err
	}
	ask := &rpc.LoginRequest{Provider: req.Provider, Seconds: req.Seconds}
	if len(req.PublicKey) != len(ask.Key) {
		return nil, fleet.Errorf(fleet.Invalid, "PublicKey is not an Ed25519 key")
	}
	ask.Key = fleet.PublicKey(req.PublicKey)

	v := store.Snapshot().View
	config, provider, err := discover(ctx, v, req.Provider)
	if err != nil {
		return nil, s.wrapWithVoterName(store, err)
	}
	defer provider.Close()

	// From here on, a refusal that is returned as an error goes into the audit trail. It names the
	// person once buildLeaseEntry has verified them and filled in result.
	result := new(fleet.FinishLoginResult)
	defer func() { s.noteRefusal(ctx, req, &result.Person, source, err) }()
	tokens, err := s.redeem(ctx, v, config, provider, req)
	if err != nil {
		return nil, s.wrapWithVoterName(store, err)
	}

	ask.IDToken = tokens.ID
	ask.AccessToken = tokens.Access
	ask.Stamp = s.Stamp().UnixNano()
	login, err := s.buildLeaseEntry(ctx, v, config, provider, ask, result)
	if err != nil {
		// For a verified person, a test reports the refusal as its result.
		if req.Test && result.Person.Subject != "" {
			result.Denied = err.Error()
			return result, nil
		}
		return nil, s.wrapWithVoterName(store, err)
	}

	if req.Test {
		s.testSigning(ctx, v.Trust(), login, ask, result)
		return result, nil
	}

	const waitForAll = false
	signatures, _, err := collectSignatures(ctx, s, v.Trust(), identity.UseEffect, login.Attestation.Statement,
		rpc.MethodLogin, ask, waitForAll)
	if err != nil {
		return nil, err
	}

	login.Attestation.Signatures = signatures
	login.Stamp = ask.Stamp
	login.Source = source[:min(len(source), entry.MaxSource)]
	return result, s.Commit(ctx, login)
}

// testSigning asks every voter to sign a login, and reports in result each one that cannot verify it.
func (s *Service) testSigning(
	ctx context.Context, trust *identity.Trust, login *entry.Login, ask *rpc.LoginRequest, result *fleet.FinishLoginResult,
) {
	const waitForAll = true
	_, declined, err := collectSignatures(ctx, s, trust, identity.UseEffect, login.Attestation.Statement,
		rpc.MethodLogin, ask, waitForAll)
	if err != nil {
		result.Denied = "too few voters can verify the login"
	}
	result.Warnings = declined
}

// discover returns a provider's stored configuration, and a client for it, which the caller must close.
func discover(ctx context.Context, v state.View, name string) (*fleet.IdentityProvider, *oidc.Provider, error) {
	p, _, err := v.Provider(name)
	if err != nil {
		return nil, nil, err
	}
	if p.OIDC == nil {
		return nil, nil, fleet.Errorf(fleet.Invalid, "identity provider %s uses password login, not OIDC", name)
	}
	found, err := oidc.Discover(ctx, p)
	return p, found, err
}

// redeem exchanges the authorization code in req for the provider's tokens.
func (s *Service) redeem(
	ctx context.Context, v state.View, p *fleet.IdentityProvider, provider *oidc.Provider, req *fleet.FinishLoginRequest,
) (oidc.Tokens, error) {
	clientSecret, err := s.readClientSecret(v, p)
	if err != nil {
		return oidc.Tokens{}, fleet.Errorf(fleet.Unavailable, "cannot read the client secret of identity provider %s: %v", req.Provider, err)
	}
	return provider.Exchange(ctx, req, string(clientSecret))
}

// readClientSecret decrypts the secret with which fleet authenticates to a provider.
func (s *Service) readClientSecret(v state.View, p *fleet.IdentityProvider) ([]byte, error) {
	secret, err := statewriter.FindSecret(v, p.OIDC.ClientSecret)
	if err != nil {
		return nil, err
	}
	if secret == nil {
		return nil, nil // none is configured
	}
	return s.OpenSecret(secret.Name, v.DefinedContent(secret.Version.Content))
}

// noteRefusal records a refused login in the audit trail. person is empty unless a token was verified.
func (s *Service) noteRefusal(ctx context.Context, req *fleet.FinishLoginRequest, person *fleet.Person, source string, err error) {
	kind := fleet.KindOf(err)
	if kind != fleet.Unauthenticated && kind != fleet.Denied && kind != fleet.Conflict {
		return
	}

	detail := map[string]string{"Provider": req.Provider, "Error": kind.String(), fleet.DetailClaimedAddress: clientaddr.From(ctx)}
	if person.Subject != "" { // before verification, an error can quote untrusted input
		detail["Subject"] = person.Subject
		detail["User"] = person.User
		detail["Groups"] = fleet.FewOf(person.Groups)
		detail["Reason"] = err.Error()
	}
	s.Notes().Add(fleet.Activity{
		Kind:    fleet.AuditDenial,
		Action:  fleet.ActionLogin,
		Outcome: fleet.OutcomeDenied,
		Address: source,
		Target:  req.Provider,
		Detail:  detail,
	})
}
