// Package accesskey maps AWS access keys to fleet credentials.
//
// A long-running gateway keeps its keys in a Dir, each with a lease of its own, and finds them through a
// Ring. "fleet aws" has one Key in memory, which stands for the operator's own credential.
package accesskey

import (
	"context"
	"crypto/rand"
	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/trust/ops"
	"sync"
)

// A Key is an access key, and the fleet credential that it stands for.
type Key struct {
	ID, Secret string
	Owner      string // the service account that owns new windows, associations and runbooks; by default, the caller

	// Connect opens a client with the credential.
	Connect func(context.Context) (*client.Client, error)

	mu  sync.Mutex // guards api
	api *client.Client
}

// Client returns the client that the key's requests share.
func (k *Key) Client(ctx context.Context) (_ *client.Client, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.api == nil {
		k.api, err = k.Connect(ctx)
	}
	return k.api, err
}

// Check fails if the key's credential is no longer valid. Call it before serving anything from
// the gateway's own memory: a cached result, a link or a session.
func (k *Key) Check(ctx context.Context) error {
	api, err := k.Client(ctx)
	if err != nil {
		return err
	}
	return ops.GetCallerIdentity.Call(ctx, api, fleet.GetCallerIdentityRequest{}, nil)
}

// Close closes the key's idle connections to the fleet.
func (k *Key) Close() {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.api != nil {
		k.api.Close()
	}
}

// RandomID returns an ID for a key that is not stored.
func RandomID() string { return accessKeyPrefix + rand.Text()[:accessKeyLength] }

// A Finder looks up an access key. It returns nil and no error for an unknown one.
type Finder func(id string) (*Key, error)

// IsValid reports whether an access key still exists and passes its check.
func (find Finder) IsValid(ctx context.Context, id string) bool {
	key, err := find(id)
	return err == nil && key != nil && key.Check(ctx) == nil
}
