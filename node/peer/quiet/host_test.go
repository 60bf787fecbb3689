package quiet

import (
	"context"
	"io"
	"net"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
)

// watchedConn is a connection on which keepalive works.
type watchedConn struct{ net.Conn }

func (watchedConn) KeepAlive() bool                { return true }
func (watchedConn) Silence() (time.Duration, bool) { return 0, true }

func connect(t *testing.T, c *rpc.Client, voter fleet.NodeID) {
	hostEnd, voterEnd := net.Pipe()
	go io.Copy(io.Discard, voterEnd) //nolint:errcheck // ends with the connection
	link := c.UseDuplex(voter, watchedConn{hostEnd}, nil)
	t.Cleanup(func() { testcheck.NoError(t, link.Close()) })
}

func TestHeartbeatToDisconnectedVoter(t *testing.T) {
	for name, test := range map[string]struct {
		connected []fleet.NodeID
		quiet     time.Duration
		member    bool
		dials     int
	}{
		"small fleet":                   {connected: []fleet.NodeID{"a", "b"}, dials: 1},
		"large fleet, one other voter":  {connected: []fleet.NodeID{"a"}, quiet: rpc.MaxQuiet, dials: 1},
		"large fleet, two other voters": {connected: []fleet.NodeID{"a", "b"}, quiet: rpc.MaxQuiet, dials: 0},
		"host that has become a voter":  {connected: []fleet.NodeID{"a", "b"}, quiet: rpc.MaxQuiet, member: true, dials: 1},
	} {
		dials := 0
		c := rpc.NewClient(func(context.Context, fleet.NodeID, fleet.Role) (net.Conn, error) {
			dials++
			return nil, net.ErrClosed
		})
		for _, voter := range test.connected {
			connect(t, c, voter)
		}
		c.QuietUplinks(test.quiet)

		_, err := new(Sender).Send(t.Context(), c, "restarted", &rpc.HeartbeatRequest{Quorum: test.member})
		if fleet.KindOf(err) != fleet.Unavailable || dials != test.dials {
			t.Errorf("%s: %d dials, %v; want %d and Unavailable", name, dials, err, test.dials)
		}
		testcheck.NoError(t, c.Close())
	}
}
