package node

import (
	"context"
	"io"
	"time"

	"fleet/node/agent/admission"
	"fleet/node/agent/part"
	"fleet/node/agent/voter"
	"fleet/node/cluster/enrol"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
)

// buildRPC registers a handler for every method in rpc.Methods.
func (ms *membership) buildRPC() {
	s := rpc.NewServer(ms.Log("rpc"), rpc.Methods, admission.PeerOf)
	ms.rpcServer = s

	// Methods served by every host.
	ms.orders.Answer(s)
	rpc.MethodListed.Handle(s, ms.gossipRing.AnswerListed)
	rpc.MethodDialBack.Handle(s, ms.linkProbe.DialBack)
	rpc.MethodTrust.Handle(s, rpc.IgnorePeer(func(_ context.Context, req *rpc.TrustRequest) (*rpc.TrustResponse, error) {
		err := ms.trustStore.Adopt(req.Trust)
		return &rpc.TrustResponse{Trust: ms.self.Trust().Raw()}, err
	}))
	rpc.MethodCandidate.Handle(s, func(_ context.Context, _ identity.Peer, req *rpc.CandidateRequest) (*rpc.CandidateResponse, error) {
		if err := ms.checkRoomForLog(); err != nil {
			return nil, err
		}
		c, err := ms.quorumRole.Candidate(req.NewIssuer)
		return &rpc.CandidateResponse{Candidate: c, Level: ms.quorumRole.Level()}, err
	})
	rpc.MethodInstallQuorum.Handle(s, func(ctx context.Context, _ identity.Peer, req *rpc.InstallQuorumRequest) (*rpc.Empty, error) {
		return &rpc.Empty{}, ms.installQuorum(ctx, req)
	})
	rpc.MethodHeld.Handle(s, func(context.Context, identity.Peer, *rpc.Empty) (*rpc.HeldResponse, error) {
		return &rpc.HeldResponse{Associations: ms.assignments.Held(), Parameters: ms.apps.Held()}, nil
	})
	rpc.MethodGetBlob.Handle(s, ms.getBlob)

	part.RegisterHandlers(s, ms.parts)

	// All other methods belong to the quorum member, which can start and stop while this server runs.
	s.SetFallback(func(peer identity.Peer) (*rpc.Server, error) {
		m, err := ms.memberFor(peer)
		if err != nil {
			return nil, err
		}
		return m.Handlers, nil
	})
}

// memberFor authorizes a peer and returns the member that serves it.
func (ms *membership) memberFor(peer identity.Peer) (*voter.Voter, error) {
	m := ms.voter.Load()
	if m == nil {
		return nil, ms.admission.NotMemberError()
	}
	if err := ms.admission.CheckCaller(m.Member, peer); err != nil {
		return nil, err
	}
	return m, nil
}

// getBlob streams a locally stored blob.
func (ms *membership) getBlob(_ context.Context, _ identity.Peer, head []byte, _ io.Reader, w io.Writer) (err error) {
	h, err := rpc.ParseBlobHead(head)
	if err != nil {
		return err
	}

	r, err := ms.space.Blobs.Get(h.Digest)
	if m := ms.voter.Load(); err != nil && m != nil {
		r, err = m.Histories().Get(h.Digest)
	}
	if err != nil {
		return fleet.Errorf(fleet.NotFound, "blob %s is not on this host", h.Digest)
	}
	defer r.Close() //nolint:errcheck // read only

	_, err = io.Copy(w, r)
	return err
}

// joinServer returns the server for the join endpoint. A quorum member enrolls joining hosts;
// any other host refers them to the voters.
func (ms *membership) joinServer() *enrol.Server {
	outside := fleet.Errorf(fleet.Unavailable, "this host is not a voter")
	type handler = func(context.Context, []byte) (*fleet.Node, error)
	ifMember := func(decide func(*voter.Voter, context.Context, []byte) (*fleet.Node, error)) handler {
		return func(ctx context.Context, request []byte) (*fleet.Node, error) {
			if m := ms.voter.Load(); m != nil {
				return decide(m, ctx, request)
			}
			return nil, outside
		}
	}

	return enrol.NewServer(enrol.ServerConfig{
		Peers:  ms.addressBook.QuorumPeers,
		Enrol:  ifMember((*voter.Voter).Enrol),
		Rejoin: ifMember((*voter.Voter).Rejoin),
		Twins:  ms.hostsWithSameName,
		Issuing: func() (*enrol.Issuing, error) {
			if m := ms.voter.Load(); m != nil {
				return m.Member.Issuing()
			}
			return nil, outside
		},
		Note: func(a fleet.Activity) {
			if m := ms.voter.Load(); m != nil {
				m.Notes().Add(a)
			}
		},
		SwapTrust: func(raw []byte) []byte {
			ms.trustStore.Offer(raw)
			return ms.Trust().Raw()
		},
		OnRecord: ms.voterSearch.HandleAnnouncement,
		Locate:   ms.cloneGuard.Locate,
		Instance: ms.cloneGuard.Instance(),
		Reaches:  ms.transport.Reaches,
		FleetTime: func() time.Time {
			if m := ms.voter.Load(); m != nil {
				return m.Stamp()
			}
			return ms.cfg.Now()
		},
		Now:    ms.cfg.Now,
		Logger: ms.Log("join"),
	})
}

// hostsWithSameName returns the other enrolled hosts that have node's name.
func (ms *membership) hostsWithSameName(node *fleet.Node) []fleet.NodeID {
	m := ms.voter.Load()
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
