package node

import (
	"context"
	"io"
	"net"
	"time"

	"fleet/node/cluster/enrol"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/node/transport"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/quorum"
)

// buildRPC gives every row of rpc.Methods its handler.
func (n *Node) buildRPC() {
	s := rpc.NewServer(n.Log("rpc"), rpc.Methods, peerOf)
	n.rpcServer = s

	// Of every host.
	n.orders.Answer(s)
	rpc.MethodListed.Handle(s, n.listed)
	rpc.MethodDialBack.Handle(s, n.dialBack)
	rpc.MethodTrust.Handle(s, rpc.Whoever(func(_ context.Context, req *rpc.TrustRequest) (*rpc.TrustResponse, error) {
		err := n.setTrust(req.Trust)
		return &rpc.TrustResponse{Trust: n.trust.Load().Raw()}, err
	}))
	rpc.MethodCandidate.Handle(s, func(_ context.Context, _ identity.Peer, req *rpc.CandidateRequest) (*rpc.CandidateResponse, error) {
		if err := n.checkRoomForLog(); err != nil {
			return nil, err
		}
		c, err := n.candidate(req.NewIssuer)
		return &rpc.CandidateResponse{Candidate: c, Level: n.level()}, err
	})
	rpc.MethodInstallQuorum.Handle(s, func(ctx context.Context, _ identity.Peer, req *rpc.InstallQuorumRequest) (*rpc.Empty, error) {
		return &rpc.Empty{}, n.installQuorum(ctx, req)
	})
	rpc.MethodHeld.Handle(s, func(context.Context, identity.Peer, *rpc.Empty) (*rpc.HeldResponse, error) {
		return &rpc.HeldResponse{Associations: n.assignments.Held(), Parameters: n.apps.Held()}, nil
	})
	rpc.MethodGetBlob.Handle(s, n.getBlob)

	answer(s, n.parts)
	s.Otherwise(func(peer identity.Peer) (*rpc.Server, error) {
		m, err := n.memberFor(peer)
		if err != nil {
			return nil, err
		}
		return m.answers, nil
	})
}

// answer has this half answer what is asked of hosts of the quorum.
func (m *member) answer(s *rpc.Server) {
	// By agents.
	rpc.MethodHeartbeat.Handle(s, m.answerHeartbeat)
	rpc.MethodReport.Handle(s, m.report)
	rpc.MethodRenew.Handle(s, m.renew)
	rpc.MethodChangeAddress.Handle(s, rpc.Whoever(m.changeAddress))
	rpc.MethodLeave.Handle(s, m.farewell)
	rpc.MethodAppoint.Handle(s, m.appoint)

	// By others of the quorum.
	rpc.MethodForward.Handle(s, m.control.Forwarded)
	rpc.MethodForwardReport.Handle(s, rpc.Whoever(func(ctx context.Context, req *rpc.ForwardReportRequest) (*rpc.ReportResponse, error) {
		return m.decideReport(ctx, req.Node, &req.Report)
	}))
	rpc.MethodCoSign.Handle(s, rpc.Whoever(m.signer.Answer))
	rpc.MethodReadIndex.Handle(s, rpc.Whoever(func(ctx context.Context, _ *rpc.Empty) (*rpc.ReadIndexResponse, error) {
		index, err := m.quorum.ReadIndex(ctx)
		return &rpc.ReadIndexResponse{Index: index}, err
	}))
	rpc.MethodApplied.Handle(s, rpc.Whoever(func(context.Context, *rpc.Empty) (*rpc.AppliedResponse, error) {
		index := m.fsm.Applied()
		if !m.checks.Confirmed() {
			index = 0
		}
		return &rpc.AppliedResponse{Index: index, Time: m.n.cfg.Now().UnixNano(), Level: m.n.level(), Expires: m.expires().UnixNano(), Rebooting: m.n.rebooting.Load()}, nil
	}))
	rpc.MethodVouch.Handle(s, func(_ context.Context, peer identity.Peer, req *rpc.VouchRequest) (*rpc.VouchResponse, error) {
		missing, err := m.quorum.Vouch(peer.Node, quorum.Standing{Term: req.Term, Index: req.Index, Vote: req.Vote})
		return &rpc.VouchResponse{Missing: missing}, err
	})
	rpc.MethodNextRoot.Handle(s, func(context.Context, identity.Peer, *rpc.Empty) (*fleet.RootKeyConfirmation, error) {
		return m.n.nextRoot.Approve(m.QuorumKey()), nil
	})
	rpc.MethodRelay.Handle(s, rpc.Whoever(m.rpc.Relay))
	rpc.MethodPresence.Handle(s, rpc.Whoever(func(context.Context, *rpc.Empty) (*rpc.PresenceResponse, error) { return m.presence(), nil }))
}

// appoint adds an operator with the root key.
func (m *member) appoint(ctx context.Context, peer identity.Peer, req *rpc.AppointRequest) (*rpc.AppointResponse, error) {
	result, err := m.control.Appoint(ctx, req.Request, req.Proof)
	if kind := fleet.KindOf(err); kind == fleet.Denied || kind == fleet.Unauthenticated {
		m.Notes().Add(fleet.Activity{
			Kind: fleet.AuditDenial, Action: entry.KindAppointOperator.Operation(), Outcome: fleet.OutcomeDenied, Address: peer.Source,
			Hosts:  raftfsm.AuditHosts(m.fsm.Store().View, peer.Node),
			Detail: map[string]string{"Error": kind.String(), "ClaimedOperator": fleet.RootOperator},
		})
	}
	return &rpc.AppointResponse{Result: result}, err
}

// answer has each part answer its methods.
func answer(s *rpc.Server, parts []namedPart) {
	for _, p := range parts {
		if p, ok := p.part.(answeringPart); ok {
			p.Answer(s)
		}
	}
}

// peerOf is who speaks on a connection of the transport.
func peerOf(c net.Conn) (identity.Peer, bool) {
	conn, ok := c.(*transport.Conn)
	if !ok {
		return identity.Peer{}, false
	}
	peer := conn.Peer
	if host, _, err := net.SplitHostPort(conn.RemoteAddr().String()); err == nil {
		peer.Source = host
	}
	return peer, true
}

// memberFor is the quorum half that answers a peer. Agents must be enrolled: a
// certificate alone, from a stolen issuing key, is no row.
func (n *Node) memberFor(peer identity.Peer) (*member, error) {
	m := n.member.Load()
	if m == nil {
		return nil, fleet.CodeErrorf(fleet.Unavailable, fleet.CodeNotOfQuorum, "%s is not a voter", n.info.Node)
	}
	if peer.Role == fleet.RoleQuorum && !m.admitRaft(peer, n.trust.Load()) {
		return nil, fleet.CodeErrorf(fleet.Denied, fleet.CodeNotOfQuorum, "%s is not in this fleet's quorum", peer.Node)
	}
	if peer.Role == fleet.RoleAgent {
		row := m.fsm.Store().Node(peer.Node)
		if row == nil {
			if err := m.refuseRemoved(peer.Node); err != nil {
				return nil, err
			}
			return nil, fleet.Errorf(fleet.Unavailable, "%s is not in this host's copy of the registry", peer.Node)
		}
		if row.Key != peer.Key {
			return nil, fleet.Errorf(fleet.Denied, "the certificate of %s is not for its enrolled key", peer.Node)
		}
	}
	return m, nil
}

// getBlob sends a blob that is here.
func (n *Node) getBlob(_ context.Context, _ identity.Peer, head []byte, _ io.Reader, w io.Writer) (err error) {
	h, err := rpc.ParseBlobHead(head)
	if err != nil {
		return err
	}
	r, err := n.blobs.Get(h.Digest)
	if m := n.member.Load(); err != nil && m != nil {
		r, err = m.histories.Get(h.Digest)
	}
	if err != nil {
		return fleet.Errorf(fleet.NotFound, "blob %s is not on this host", h.Digest)
	}
	defer r.Close() //nolint:errcheck // read only
	_, err = io.Copy(w, r)
	return err
}

// joinServer answers joiners: a quorum host enrols them, any other host says
// where the quorum is.
func (n *Node) joinServer() *enrol.Server {
	outside := fleet.Errorf(fleet.Unavailable, "this host is not a voter")
	ifMember := func(decide func(*member, context.Context, []byte) (*fleet.Node, error)) func(context.Context, []byte) (*fleet.Node, error) {
		return func(ctx context.Context, request []byte) (*fleet.Node, error) {
			if m := n.member.Load(); m != nil {
				return decide(m, ctx, request)
			}
			return nil, outside
		}
	}
	return enrol.NewServer(enrol.ServerConfig{
		Peers: n.quorumPeers,
		Enrol: ifMember((*member).enrol), Rejoin: ifMember((*member).rejoin),
		Twins: func(node *fleet.Node) []fleet.NodeID {
			m := n.member.Load()
			if m == nil {
				return nil
			}
			var twins []fleet.NodeID
			for _, other := range m.fsm.Store().NodesByName(node.Name) {
				if other.ID != node.ID {
					twins = append(twins, other.ID)
				}
			}
			return twins
		},
		Issuing: func() (*enrol.Issuing, error) {
			if m := n.member.Load(); m != nil {
				return m.issuing()
			}
			return nil, outside
		},
		Note: func(a fleet.Activity) {
			if m := n.member.Load(); m != nil {
				m.Notes().Add(a)
			}
		},
		SwapTrust: func(raw []byte) []byte {
			n.offerTrust(raw)
			return n.Trust().Raw()
		},
		Told: n.told, Locate: n.locate, Instance: n.instance(),
		Reaches: n.transport.Reaches,
		FleetTime: func() time.Time {
			if m := n.member.Load(); m != nil {
				return m.Stamp()
			}
			return n.cfg.Now()
		},
		Now: n.cfg.Now, Logger: n.Log("join"),
	})
}

// enrol decides a join request.
func (m *member) enrol(ctx context.Context, request []byte) (*fleet.Node, error) {
	node, err := m.control.Enrol(ctx, request)
	if err != nil {
		return nil, err
	}
	// The certificate that follows is signed from this host's own state.
	_, err = m.control.Read(ctx, false)
	return node, err
}
