package client

import (
	"context"
	"net/http"
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
)

func TestUploadUsesRenewedLogin(t *testing.T) {
	c := InProcess(transportFunc(func(r *http.Request) (*http.Response, error) {
		t.Error("the upload used the old login")
		return nil, r.Context().Err()
	}))
	c.link.Load().key = identity.KeyFromSeed([32]byte{1})
	c.opts.Renewed = func() (identity.PrivateKey, bool) { return identity.KeyFromSeed([32]byte{2}), true }

	ctx, cancel := context.WithCancel(t.Context())
	cancel() // so that the new link does not dial
	if _, err := c.putOnce(ctx, fleet.Digest{}, 0, http.NoBody); err == nil {
		t.Error("a canceled upload succeeded")
	}
}
