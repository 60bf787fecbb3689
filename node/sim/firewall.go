package sim

import (
	"testing"
	"time"
)

// NewFirewalled is like New(t, 3, 2), but n5 drops inbound connections. That host is restarted
// behind its firewall, so that no earlier connection remains.
func NewFirewalled(t *testing.T) *Fleet {
	t.Helper()
	f := New(t, 3, 2)

	f.Crash("n5")
	f.Hosts["n5"].Firewall(true)
	f.Start("n5")

	f.AwaitReady("n5")
	f.AwaitReverseConnections("n5", "n1", "n2", "n3")
	return f
}

// AwaitReverseConnections waits until each of the voters can reach a host over a connection that the
// host opened.
func (f *Fleet) AwaitReverseConnections(name string, voters ...string) {
	f.T.Helper()
	for _, voter := range voters {
		f.Await(time.Minute, name+" has a reverse connection to "+voter, func() bool {
			return f.Nodes[voter].RaftMember().RPC.Reach(f.Nodes[name].ID()).Reverse
		})
	}
}
