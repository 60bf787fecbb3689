// Package joinendpoint connects the join endpoint, which needs no certificate, to this host's
// services.
package joinendpoint

import (
	"context"
	"time"

	"fleet/node/agent/addressbook"
	"fleet/node/agent/cloneguard"
	"fleet/node/agent/self"
	"fleet/node/agent/truststore"
	"fleet/node/agent/voter"
	"fleet/node/agent/votersearch"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/transport"
)

// Config lists what the endpoint needs.
type Config struct {
	Self      *self.Host
	Voter     voter.Current
	Addresses *addressbook.Book
	Trust     *truststore.Store
	Clones    *cloneguard.Guard
	Search    *votersearch.Search
	Transport *transport.Transport
	Now       func() time.Time
}

// New returns the server for the join endpoint. A quorum member enrolls joining hosts;
// any other host refers them to the voters.
func New(cfg Config) *enrollment.Server {
	outside := fleet.Errorf(fleet.Unavailable, "this host is not a voter")

	return enrollment.NewServer(enrollment.ServerConfig{
		Peers: cfg.Addresses.QuorumPeers,
		Enrol: func(ctx context.Context, request []byte) (*fleet.Node, error) {
			if m := cfg.Voter(); m != nil {
				return m.Enrol(ctx, request)
			}
			return nil, outside
		},
		Rejoin: func(ctx context.Context, request []byte) (*fleet.Node, error) {
			if m := cfg.Voter(); m != nil {
				return m.Rejoin(ctx, request)
			}
			return nil, outside
		},
		Twins: func(node *fleet.Node) []fleet.NodeID { return hostsWithSameName(cfg.Voter(), node) },
		Activation: func(id fleet.ActivationID) *fleet.Activation {
			if m := cfg.Voter(); m != nil {
				return m.Store().Activation(id)
			}
			return nil
		},
		Issuing: func() (*enrollment.Issuing, error) {
			if m := cfg.Voter(); m != nil {
				return m.Member.Issuing()
			}
			return nil, outside
		},
		Note: func(a fleet.Activity) {
			if m := cfg.Voter(); m != nil {
				m.Notes().Add(a)
			}
		},
		SwapTrust: func(raw []byte) []byte {
			cfg.Trust.Offer(raw)
			return cfg.Self.Trust().Raw()
		},
		OnRecord: cfg.Search.HandleAnnouncement,
		Locate:   cfg.Clones.Locate,
		Instance: cfg.Clones.Instance(),
		Reaches:  cfg.Transport.Reaches,
		FleetTime: func() time.Time {
			if m := cfg.Voter(); m != nil {
				return m.Stamp()
			}
			return cfg.Now()
		},
		Now:    cfg.Now,
		Logger: cfg.Self.Log("join"),
	})
}

// hostsWithSameName returns the other enrolled hosts that have node's name. m may be nil.
func hostsWithSameName(m *voter.Voter, node *fleet.Node) []fleet.NodeID {
	if m == nil {
		return nil
	}

	var twins []fleet.NodeID
	for _, other := range m.Store().NodesByName(node.Name) {
		if other.ID != node.ID {
			twins = append(twins, other.ID)
		}
	}
	return twins
}
