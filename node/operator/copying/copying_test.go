package copying_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/api/client"
	"fleet/node/devfleet"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/copying"
	"fleet/node/operator/targets"
)

// The hosts share one file system, and the client reaches them only through the voter.
func TestMoreHostsThanConnections(t *testing.T) {
	copying.LimitAttached(t, 2)
	ctx, dir, content := t.Context(), t.TempDir(), strings.Repeat("0123456789", 30_000)
	f, err := devfleet.Start(ctx, devfleet.Options{Dir: filepath.Join(dir, "f"), Nodes: 5, Quorum: 1, Logger: slog.New(slog.DiscardHandler)})
	testcheck.NoError(t, err)
	t.Cleanup(func() { _ = f.Stop(context.Background()) })
	api, err := client.Open(ctx, f.Credential(), client.Options{KeepTrust: func(fleet.PublicKey, *identity.Trust) {}})
	testcheck.NoError(t, err)
	t.Cleanup(api.Close)
	nodes, err := targets.Describe(ctx, api, fleet.DescribeNodesRequest{})
	testcheck.NoError(t, err)
	testcheck.NoError(t, os.WriteFile(dir+"/source", []byte(content), 0o600))

	var c *copying.Copy
	for _, o := range []copying.Options{
		{Sources: []string{dir + "/source"}, Destination: dir + "/copy"},
		{Sources: []string{dir + "/copy"}, Destination: dir + "/collected", Collect: true},
	} {
		o.Dial = func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("blocked") }
		c = &copying.Copy{Options: o}
		r, err := c.Run(ctx, api, nodes)
		testcheck.NoError(t, err)
		for _, h := range r.Hosts {
			if h.Status == copying.Failed {
				t.Errorf("%s: %s", h.Name, h.Reason)
			}
		}
	}
	for _, n := range nodes {
		if b, err := os.ReadFile(filepath.Join(dir, "collected", n.Name, "copy")); string(b) != content {
			t.Errorf("%s: got %d bytes and %v", n.Name, len(b), err)
		}
	}

	// The voter must accept a route of the maximum size, and a host must be able to parse it.
	if reason, err := c.SendLongestRoute(ctx, dir); err != nil || !strings.Contains(reason, "not on the route") {
		t.Errorf("got %v and %q, want the host to find that it is not on the route", err, reason)
	}
}
