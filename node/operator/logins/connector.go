package logins

import (
	"context"
	"slices"
	"sync"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/credentials"
	"fleet/node/transport"
	"fleet/node/trust/ops"
)

// offersAge is how long a list of providers, or the failure to get one, is reused.
const offersAge = 3 * time.Second

// A Connector connects a long-running server and its users to a fleet. It contacts no voter
// until it is used, and all its clients share the newest addresses and trust.json.
type Connector struct {
	id     fleet.ID
	agent  *client.Local
	dialer func(fleet.OperatorName) transport.DialFunc

	listed chan struct{} // held while the providers are read; guards the next three
	offers []fleet.ProviderOffer
	err    error
	until  time.Time

	mu    sync.Mutex // guards what follows
	opts  client.Options
	trust *identity.Trust
	guest *client.Guest
}

// NewConnector returns a connector to the voters in opts.Addresses, and to those known to
// opts.Agent if that agent belongs to the fleet. opts.KeepTrust must be set. dialer is used
// instead of opts.Dial: it returns the dial function for an operator, or for a guest if the
// name is empty.
func NewConnector(id fleet.ID, opts client.Options, dialer func(fleet.OperatorName) transport.DialFunc) *Connector {
	c := &Connector{id: id, agent: opts.Agent, dialer: dialer, listed: make(chan struct{}, 1)}
	opts.Dial = dialer("")

	keep := opts.KeepTrust
	opts.KeepTrust = func(root fleet.PublicKey, t *identity.Trust) {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.trust == nil || t.Replaces(c.trust) {
			c.trust = t
			c.opts.SeenTrust = t.Raw()

			renewed := c.opts // the guest client also needs the new trust.json
			renewed.Addresses = c.guest.Addresses()
			c.guest = client.NewGuest(c.id, renewed)
			keep(root, t)
		}
	}

	c.opts = opts
	c.guest = client.NewGuest(id, opts)
	return c
}

// ID returns the fleet's ID.
func (c *Connector) ID() fleet.ID { return c.id }

// Guest returns an unauthenticated client for the fleet.
func (c *Connector) Guest() *client.Guest {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.guest
}

// Providers returns the identity providers. The list can be a few seconds old.
func (c *Connector) Providers(ctx context.Context) ([]fleet.ProviderOffer, error) {
	select {
	case c.listed <- struct{}{}:
		defer func() { <-c.listed }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}

	if time.Now().Before(c.until) {
		return c.offers, c.err
	}

	if c.err != nil {
		c.askAgent(ctx)
	}
	offers, err := c.Guest().Providers(ctx, "")

	// One caller's cancellation must not become the cached answer for the others.
	if ctx.Err() == nil {
		c.offers, c.err = offers, err
		c.until = time.Now().Add(offersAge)
	}
	return offers, err
}

// askAgent adds the voters that the local agent knows, in case all previously known voters
// have been replaced.
func (c *Connector) askAgent(ctx context.Context) {
	if c.agent == nil {
		return
	}
	if status, err := c.agent.Status(ctx); err != nil || status.FleetId != c.id {
		return
	}
	voters := credentials.LocalVoters(ctx, c.agent, "")

	c.mu.Lock()
	defer c.mu.Unlock()
	opts := c.opts
	opts.Addresses = credentials.MergeAddresses(slices.Concat(voters, c.opts.Addresses), c.guest.Addresses())
	c.guest = client.NewGuest(c.id, opts)
}

// Open opens a client with a credential, at the voters that the connector knows.
func (c *Connector) Open(ctx context.Context, cred identity.Credential, stale bool) (*client.Client, error) {
	c.mu.Lock()
	opts := c.opts
	opts.Addresses = c.guest.Addresses()
	c.mu.Unlock()

	opts.Stale = stale
	opts.Dial = c.dialer(cred.Operator)
	opts.Agent = nil // connections must go through the dialer
	return client.Open(ctx, cred, opts)
}

// Credential returns the credential of a lease that was just issued, once the fleet accepts it.
func (c *Connector) Credential(ctx context.Context, name fleet.OperatorName, key identity.PrivateKey) (identity.Credential, error) {
	cred := identity.Credential{Fleet: c.id, Name: "the fleet", Operator: name, Key: key}
	api, err := c.Open(ctx, cred, false)
	if err != nil {
		return cred, err
	}
	defer api.Close()

	var who fleet.GetCallerIdentityResult
	err = ops.GetCallerIdentity.Call(ctx, api, fleet.GetCallerIdentityRequest{}, &who)
	cred.Name = who.FleetName
	cred.TrustFloor = api.TrustFloor()
	return cred, err
}

// Rejected returns the error with which the fleet rejects a client's key. It returns nil if the
// key is accepted, or if no voter answers.
func Rejected(ctx context.Context, api *client.Client) error {
	err := ops.GetCallerIdentity.CallStale(ctx, api, fleet.GetCallerIdentityRequest{}, nil)
	if fleet.KindOf(err) != fleet.Unauthenticated {
		return nil
	}

	// Reconnect. On a new connection the voter reports the reason, and checks with the others if it lags.
	api.Close()
	err = ops.GetCallerIdentity.CallStale(ctx, api, fleet.GetCallerIdentityRequest{}, nil)
	if fleet.KindOf(err) != fleet.Unauthenticated {
		return nil
	}
	return err
}
