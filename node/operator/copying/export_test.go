package copying

import (
	"context"
	"testing"

	"fleet/node/fleet"
	"fleet/node/protocol/filecopy"
)

// LimitAttached lowers the number of hosts that a copy connects to at once, until the test ends.
func LimitAttached(t *testing.T, limit int) {
	t.Helper()
	before := maxAttached
	t.Cleanup(func() { maxAttached = before })
	maxAttached = limit
}

// SendLongestRoute sends the first host of a finished copy a route of the maximum size, which does not
// include that host. It returns the reason in the host's result.
func (c *Copy) SendLongestRoute(ctx context.Context, dir string) (reason string, _ error) {
	route, _, _ := plan(testHosts(maxHosts, maxHosts), binary)
	a := &attempt{
		Copy:     c,
		hosts:    c.result.Hosts[:1],
		order:    &filecopy.Order{Destination: dir, Manifest: fleet.Sum(nil), Route: route},
		finished: func(_ *Host, result *fleet.InvocationEvent) { reason = result.Reason },
	}
	err := a.run(ctx)
	return reason, err
}
