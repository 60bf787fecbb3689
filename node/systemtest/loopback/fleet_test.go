package loopback

// This file starts the fleets that run in the test's own process.

import (
	"context"
	"log/slog"
	"path/filepath"
	"testing"

	"fleet/node/api/client"
	"fleet/node/devfleet"
	"fleet/node/lib/testcheck"
	"fleet/node/system/process"
)

// startFleet starts a fleet, and stops it when the test ends. By default, it has a temporary
// directory and logs nothing.
func startFleet(t testing.TB, o devfleet.Options) *devfleet.Fleet {
	t.Helper()
	if o.Dir == "" {
		o.Dir = filepath.Join(t.TempDir(), "f") // short, because the path of a socket is limited
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}

	f, err := devfleet.Start(t.Context(), o)
	testcheck.NoError(t, err)
	t.Cleanup(func() { testcheck.NoError(t, f.Stop(context.Background())) })
	return f
}

// openAdmin connects as the fleet's administrator until the test ends.
func openAdmin(t testing.TB, f *devfleet.Fleet) *client.Client {
	t.Helper()
	c, err := client.Open(t.Context(), f.Credential(), client.Options{})
	testcheck.NoError(t, err)
	t.Cleanup(c.Close)
	return c
}

// noop starts no process.
func noop(_ context.Context, spec process.Spec) (process.Exit, error) {
	if spec.Spawned != nil {
		if err := spec.Spawned(process.Identity{PID: 1}); err != nil {
			return process.Exit{}, err
		}
	}
	return process.Exit{}, nil
}
