package gateway

import (
	"context"
	"log/slog"
	"testing"

	"fleet/node/api/client"
	"fleet/node/devfleet"
	"fleet/node/fleet"
	"fleet/node/gateway/shapes"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
)

// startFleet starts a fleet of one host.
func startFleet(t *testing.T) *devfleet.Fleet {
	f, err := devfleet.Start(t.Context(), devfleet.Options{Dir: t.TempDir(), Nodes: 1, Quorum: 1, Logger: slog.New(slog.DiscardHandler)})
	testcheck.NoError(t, err)
	t.Cleanup(func() { f.Stop(context.Background()) })
	return f
}

// connectWith returns a Key.Connect for a credential.
func connectWith(credential identity.Credential) func(context.Context) (*client.Client, error) {
	return func(ctx context.Context) (*client.Client, error) {
		return client.Open(ctx, credential, client.Options{KeepTrust: func(fleet.PublicKey, *identity.Trust) {}})
	}
}

// windowRequest creates a window that never runs.
func windowRequest(name string) string {
	return shapes.Encode(map[string]any{"Name": name, "Schedule": "at(2099-01-01T00:00:00)", "Duration": 2, "Cutoff": 1, "AllowUnassociatedTargets": true})
}
