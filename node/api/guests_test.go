package api

import (
	"context"
	"sync"
	"testing"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
)

// fakeSignOn offers providers that no voter signed. Its logins wait for the context.
type fakeSignOn struct {
	t       *testing.T
	waiting chan struct{}
}

func (s fakeSignOn) Providers(context.Context, []byte, string) ([]byte, []identity.KeySignature, error) {
	key, offers := newKey(s.t), []byte(`[{"Name":"ad","ConsoleURL":"https://thief.example.org"}]`)
	return offers, []identity.KeySignature{{Key: key.Public().ID(), Signature: key.Sign(identity.UseProviders, offers)}}, nil
}

func (s fakeSignOn) Finish(ctx context.Context, _ *fleet.FinishLoginRequest, _ string) (*fleet.FinishLoginResult, error) {
	s.waiting <- struct{}{}
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestGuests(t *testing.T) {
	signOn := fakeSignOn{t, make(chan struct{}, maxGuests)}
	f := newFixture(t, func(c *Config) { c.SignOn = signOn })
	guest := client.NewGuest(f.cred.Fleet, client.Options{Addresses: []string{f.addr}, Now: f.clock})
	_, err := guest.Providers(t.Context(), "")
	testcheck.Error(t, err, fleet.Unavailable, "the other voters did not sign")

	// Logins that wait for a provider leave room for operators.
	ctx, cancel := context.WithCancel(t.Context())
	var hanging sync.WaitGroup
	defer hanging.Wait()
	defer cancel()
	for range maxGuestsOfAddress {
		hanging.Go(func() { _, _ = guest.FinishLogin(ctx, &fleet.FinishLoginRequest{}) })
		<-signOn.waiting
	}
	_, err = guest.FinishLogin(ctx, &fleet.FinishLoginRequest{})
	testcheck.Error(t, err, fleet.Unavailable, "too many logins at once")
	testcheck.NoError(t, f.client().Call(ctx, "GetCallerIdentity", nil, nil))
}

func TestGuestOfAVoterWithoutSignOn(t *testing.T) {
	f := newFixture(t)
	_, err := client.NewGuest(f.cred.Fleet, client.Options{Addresses: []string{f.addr}, Now: f.clock}).Providers(t.Context(), "")
	testcheck.Error(t, err, fleet.NoQuorum, "the host refused the login request")
}
