package enrollment

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/memnet"
	"fleet/node/lib/testcheck"
)

// TestCheckMembership checks who must report a removal in a fleet of three voters.
func TestCheckMembership(t *testing.T) {
	for name, tt := range map[string]struct {
		keys     []int // the key at each voter's address that reports a removal; 3 is no voter's
		inQuorum bool
		want     string // in the error; empty if the removal is confirmed
	}{
		"no voter":                   {want: "no voter confirmed it"},
		"one voter":                  {keys: []int{0}, want: "1 of the required 2"},
		"one voter at all addresses": {keys: []int{0, 0, 0}, want: "1 of the required 2"},
		"one voter and another host": {keys: []int{0, 3}, want: "1 of the required 2"},
		"two voters":                 {keys: []int{0, 1}},
		"host in the quorum":         {keys: []int{0, 1}, inQuorum: true, want: "quorum identity"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, memnet.New(1))
				w.quorumHost()
				o := w.joinOptions(w.activation(1, time.Hour, "10.0.0.1:7790"))
				must[*JoinResult](t)(Join(t.Context(), o))
				if tt.inQuorum {
					o.DataDir = w.options.DataDir
				}
				dir, info, err := OpenDir(o.DataDir)
				testcheck.NoError(t, err)

				_, root, err := identity.OpenRootKeyFile(w.options.RootKeyPath, nil)
				testcheck.NoError(t, err)
				node := func(n int) fleet.NodeID { return fleet.NodeIDOf(testKey('A', n).Public()) }
				trust := identity.Trust{Fleet: info.Fleet, Epoch: w.fsm.Store().Trust().Epoch, Version: 2, K: 2}
				var peers []Peer
				for n := range 3 {
					trust.Voters = append(trust.Voters, identity.TrustVoter{Node: node(n), Key: testKey('Q', n).Public()})
					peers = append(peers, Peer{Node: node(n), Address: fmt.Sprintf("10.0.1.%d:7790", n+1)})
				}
				signed := must[[]byte](t)(identity.SignTrust(root, trust))
				testcheck.NoError(t, dir.SaveTrust(must[*identity.Trust](t)(identity.ParseTrust(signed, info.Root()))))
				testcheck.NoError(t, dir.SavePeers(peers))
				for i, n := range tt.keys {
					der := must[[]byte](t)(identity.IssueQuorum(root, info.RootCertificate, node(n), testKey('Q', n).Public(), time.Now()))
					cert := identity.TLSCertificate(testKey('Q', n), der, info.RootCertificate)
					w.serve(fmt.Sprintf("10.0.1.%d", i+1), &cert, nil, func(c *ServerConfig) {
						c.Rejoin = func(context.Context, []byte) (*fleet.Node, error) {
							return nil, fleet.CodeErrorf(fleet.Denied, fleet.CodeNodeRemoved, "removed by ada")
						}
					})
				}

				key := must[*Identity](t)(dir.LoadIdentity(Agent)).Key
				gone, err := (&Rejoiner{Dir: dir, Info: info, Key: key, Now: time.Now, Dial: o.Dial}).CheckMembership(t.Context())
				if tt.want == "" {
					if err != nil || gone == nil || gone.Message != "removed by ada" {
						t.Errorf("got %+v, %v; want a removal", gone, err)
					}
				} else if gone != nil || err == nil || !strings.Contains(err.Error(), tt.want) {
					t.Errorf("got %+v, %v; want %q", gone, err, tt.want)
				}
			})
		})
	}
}

// TestSaveGoneAfterAnotherJoin checks that an old agent cannot mark a new host as removed.
func TestSaveGoneAfterAnotherJoin(t *testing.T) {
	old, info, err := OpenDir(enrolled(t).Path())
	testcheck.NoError(t, err)
	info.Node = fleet.NodeIDOf(testKey('A', 9).Public())
	testcheck.NoError(t, old.markEnrolled(info))
	testcheck.Error(t, old.SaveGone(Gone{How: GoneRemoved}), fleet.Conflict, "now contains host")
}
