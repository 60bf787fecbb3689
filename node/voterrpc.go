package node

import (
	"context"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/quorum"
)

// This file has the RPC handlers that only a quorum member serves.

// renew issues a new certificate to an enrolled host.
func (m *member) renew(_ context.Context, peer identity.Peer, _ *rpc.Empty) (*rpc.RenewResponse, error) {
	row := m.Store().Node(peer.Node)
	if row == nil {
		return nil, m.Member.NotEnrolledError(peer.Node)
	}

	issuing, err := m.Member.Issuing()
	if err != nil {
		return nil, err
	}
	certificate, record, err := issuing.Certify(row, m.n.cfg.Now())
	if err != nil {
		return nil, err
	}
	return &rpc.RenewResponse{Certificate: certificate, Issuer: issuing.Issuer, Root: issuing.Root, NodeRecord: record}, nil
}

// handleLeave handles a request to leave the fleet. A host can remove only itself.
func (m *member) handleLeave(ctx context.Context, peer identity.Peer, req *rpc.LeaveRequest) (*rpc.LeaveResponse, error) {
	l, err := identity.ParseLeave(req.Farewell)
	if err != nil {
		return nil, err
	}
	if l.Node != peer.Node {
		return nil, fleet.Errorf(fleet.Denied, "%s cannot act on behalf of %s", peer.Node, l.Node)
	}

	r, err := m.control.Leave(ctx, req.Farewell)
	if err != nil {
		return nil, err
	}
	return &rpc.LeaveResponse{At: r.At}, nil
}

func (m *member) changeAddress(ctx context.Context, req *rpc.ChangeAddressRequest) (*rpc.ChangeAddressResponse, error) {
	row, err := m.control.ChangeAddress(ctx, req.Change)
	if err != nil {
		return nil, err
	}

	issuing, err := m.Member.Issuing()
	if err != nil {
		return nil, err
	}
	_, record, err := issuing.Certify(row, m.n.cfg.Now())
	if err != nil {
		return nil, err
	}
	return &rpc.ChangeAddressResponse{NodeRecord: record}, nil
}

// registerRPC registers the handlers of a quorum member.
func (m quorumHalf) registerRPC(s *rpc.Server) {
	// Called by agents.
	rpc.MethodHeartbeat.Handle(s, m.responder.Respond)
	rpc.MethodReport.Handle(s, m.delivery.Report)
	rpc.MethodRenew.Handle(s, m.renew)
	rpc.MethodChangeAddress.Handle(s, rpc.IgnorePeer(m.changeAddress))
	rpc.MethodLeave.Handle(s, m.handleLeave)
	rpc.MethodAppoint.Handle(s, m.member.appoint)

	// Called by other quorum members.
	rpc.MethodForward.Handle(s, m.control.Forwarded)
	rpc.MethodForwardReport.Handle(s, rpc.IgnorePeer(func(ctx context.Context, req *rpc.ForwardReportRequest) (*rpc.ReportResponse, error) {
		return m.delivery.CommitReport(ctx, req.Node, &req.Report)
	}))
	rpc.MethodCoSign.Handle(s, rpc.IgnorePeer(m.signer.Answer))
	rpc.MethodReadIndex.Handle(s, rpc.IgnorePeer(func(ctx context.Context, _ *rpc.Empty) (*rpc.ReadIndexResponse, error) {
		index, err := m.Member.Raft.ReadIndex(ctx)
		return &rpc.ReadIndexResponse{Index: index}, err
	}))
	rpc.MethodApplied.Handle(s, rpc.IgnorePeer(func(context.Context, *rpc.Empty) (*rpc.AppliedResponse, error) {
		index := m.Member.FSM.Applied()
		if !m.checks.Confirmed() {
			index = 0
		}
		return &rpc.AppliedResponse{
			Index:     index,
			Time:      m.n.cfg.Now().UnixNano(),
			Level:     m.n.quorumRole.Level(),
			Expires:   m.Member.Expires().UnixNano(),
			Rebooting: m.n.rebootGuard.Rebooting(),
		}, nil
	}))
	rpc.MethodVouch.Handle(s, func(_ context.Context, peer identity.Peer, req *rpc.VouchRequest) (*rpc.VouchResponse, error) {
		missing, err := m.Member.Raft.Vouch(peer.Node, quorum.Standing{Term: req.Term, Index: req.Index, Vote: req.Vote})
		return &rpc.VouchResponse{Missing: missing}, err
	})
	rpc.MethodNextRoot.Handle(s, func(context.Context, identity.Peer, *rpc.Empty) (*fleet.RootKeyConfirmation, error) {
		return m.n.nextRoot.Approve(m.QuorumKey()), nil
	})
	rpc.MethodTakeOver.Handle(s, rpc.IgnorePeer(func(ctx context.Context, _ *rpc.Empty) (*rpc.Empty, error) {
		return &rpc.Empty{}, m.takeOver(ctx)
	}))
	rpc.MethodRelay.Handle(s, rpc.IgnorePeer(m.Member.RPC.Relay))
	rpc.MethodPresence.Handle(s, rpc.IgnorePeer(func(context.Context, *rpc.Empty) (*rpc.PresenceResponse, error) {
		if m.Store().Features() < entry.QuietLevel {
			return m.presence().Ungrouped(), nil
		}
		return m.presence(), nil
	}))
}

// appoint adds an operator with the root key.
func (m *member) appoint(ctx context.Context, peer identity.Peer, req *rpc.AppointRequest) (*rpc.AppointResponse, error) {
	result, err := m.control.Appoint(ctx, req.Request, req.Proof)
	if kind := fleet.KindOf(err); kind == fleet.Denied || kind == fleet.Unauthenticated {
		m.Notes().Add(fleet.Activity{
			Kind:    fleet.AuditDenial,
			Action:  entry.KindAppointOperator.Operation(),
			Outcome: fleet.OutcomeDenied,
			Address: peer.Source,
			Hosts:   raftfsm.AuditHosts(m.Store().View, peer.Node),
			Detail:  map[string]string{"Error": kind.String(), "ClaimedOperator": fleet.RootOperator},
		})
	}
	return &rpc.AppointResponse{Result: result}, err
}

// rejoin handles a host's request to check that it is still in the fleet.
func (m *member) rejoin(ctx context.Context, request []byte) (*fleet.Node, error) {
	p, err := identity.ParseRejoin(request)
	if err != nil {
		return nil, err
	}
	if p.Fleet != m.n.self.Fleet() {
		return nil, fleet.Errorf(fleet.Unauthenticated, "the host belongs to fleet %s, but this is fleet %s", p.Fleet, m.n.self.Fleet())
	}

	id := fleet.NodeIDOf(p.Key)
	if err := m.Member.RefuseRemoved(id); err != nil {
		return nil, err // removal is permanent, so no consistent read is needed
	}
	if _, err := m.Member.Issuing(); err != nil {
		return nil, err
	}

	store, err := m.control.Read(ctx, false)
	if err != nil {
		return nil, err
	}
	// Check again, because the removal may have been applied during the read.
	if err := m.Member.RefuseRemoved(id); err != nil {
		return nil, err
	}

	row := store.Node(id)
	if row == nil || row.Key != p.Key {
		return nil, fleet.Errorf(fleet.NotFound, "host %s is not enrolled in this fleet", id).
			WithHint("join as a new host: fleet uninstall --purge, then fleet join --token-file FILE")
	}
	return row, nil
}

// enrol commits a join request.
func (m *member) enrol(ctx context.Context, request []byte) (*fleet.Node, error) {
	node, err := m.control.Enrol(ctx, request)
	if err != nil {
		return nil, err
	}
	// Wait for the local state to catch up, because the certificate is issued from it.
	_, err = m.control.Read(ctx, false)
	return node, err
}
