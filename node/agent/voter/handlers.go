package voter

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
func (v *Voter) renew(_ context.Context, peer identity.Peer, _ *rpc.Empty) (*rpc.RenewResponse, error) {
	row := v.Store().Node(peer.Node)
	if row == nil {
		return nil, v.Member.NotEnrolledError(peer.Node)
	}

	issuing, err := v.Member.Issuing()
	if err != nil {
		return nil, err
	}
	certificate, record, err := issuing.Certify(row, v.cfg.Now())
	if err != nil {
		return nil, err
	}
	return &rpc.RenewResponse{Certificate: certificate, Issuer: issuing.Issuer, Root: issuing.Root, NodeRecord: record}, nil
}

// handleLeave handles a request to leave the fleet. A host can remove only itself.
func (v *Voter) handleLeave(ctx context.Context, peer identity.Peer, req *rpc.LeaveRequest) (*rpc.LeaveResponse, error) {
	l, err := identity.ParseLeave(req.Farewell)
	if err != nil {
		return nil, err
	}
	if l.Node != peer.Node {
		return nil, fleet.Errorf(fleet.Denied, "%s cannot act on behalf of %s", peer.Node, l.Node)
	}

	r, err := v.StateWriter.Leave(ctx, req.Farewell)
	if err != nil {
		return nil, err
	}
	return &rpc.LeaveResponse{At: r.At}, nil
}

func (v *Voter) changeAddress(ctx context.Context, req *rpc.ChangeAddressRequest) (*rpc.ChangeAddressResponse, error) {
	row, err := v.StateWriter.ChangeAddress(ctx, req.Change)
	if err != nil {
		return nil, err
	}

	issuing, err := v.Member.Issuing()
	if err != nil {
		return nil, err
	}
	_, record, err := issuing.Certify(row, v.cfg.Now())
	if err != nil {
		return nil, err
	}
	return &rpc.ChangeAddressResponse{NodeRecord: record}, nil
}

// registerRPC registers the handlers of a quorum member.
func (v *Voter) registerRPC(s *rpc.Server) {
	// Called by agents.
	rpc.MethodHeartbeat.Handle(s, v.Responder.Respond)
	rpc.MethodReport.Handle(s, v.Delivery.Report)
	rpc.MethodRenew.Handle(s, v.renew)
	rpc.MethodChangeAddress.Handle(s, rpc.IgnorePeer(v.changeAddress))
	rpc.MethodLeave.Handle(s, v.handleLeave)
	rpc.MethodAppoint.Handle(s, v.appoint)

	// Called by other quorum members.
	rpc.MethodForward.Handle(s, v.StateWriter.Forwarded)
	rpc.MethodForwardReport.Handle(s, rpc.IgnorePeer(v.handleForwardReport))
	rpc.MethodCoSign.Handle(s, rpc.IgnorePeer(v.Signer.Answer))
	rpc.MethodReadIndex.Handle(s, rpc.IgnorePeer(v.handleReadIndex))
	rpc.MethodApplied.Handle(s, rpc.IgnorePeer(v.handleApplied))
	rpc.MethodVouch.Handle(s, v.handleVouch)
	rpc.MethodNextRoot.Handle(s, v.handleNextRoot)
	rpc.MethodTakeOver.Handle(s, rpc.IgnorePeer(v.handleTakeOver))
	rpc.MethodRelay.Handle(s, rpc.IgnorePeer(v.Member.RPC.Relay))
	rpc.MethodPresence.Handle(s, rpc.IgnorePeer(v.handlePresence))
	rpc.MethodWarnings.Handle(s, rpc.IgnorePeer(v.handleWarnings))
}

func (v *Voter) handleForwardReport(ctx context.Context, req *rpc.ForwardReportRequest) (*rpc.ReportResponse, error) {
	return v.Delivery.CommitReport(ctx, req.Node, &req.Report)
}

func (v *Voter) handleReadIndex(ctx context.Context, _ *rpc.Empty) (*rpc.ReadIndexResponse, error) {
	index, err := v.Member.Raft.ReadIndex(ctx)
	return &rpc.ReadIndexResponse{Index: index}, err
}

func (v *Voter) handleApplied(context.Context, *rpc.Empty) (*rpc.AppliedResponse, error) {
	index := v.Member.FSM.Applied()
	if !v.Checks.Confirmed() {
		index = 0 // a new member does not count as caught up until the other voters confirm its state
	}
	return &rpc.AppliedResponse{
		Index:     index,
		Time:      v.cfg.Now().UnixNano(),
		Level:     v.cfg.Role.Level(),
		Expires:   v.Member.Expires().UnixNano(),
		Rebooting: v.cfg.Rebooting(),
	}, nil
}

func (v *Voter) handleVouch(_ context.Context, peer identity.Peer, req *rpc.VouchRequest) (*rpc.VouchResponse, error) {
	verdict, err := v.Member.Raft.Vouch(peer.Node, quorum.Standing{Term: req.Term, Index: req.Index, Vote: req.Vote})
	return &rpc.VouchResponse{Missing: verdict.Missing, Nonvoter: verdict.Nonvoter}, err
}

func (v *Voter) handleNextRoot(context.Context, identity.Peer, *rpc.Empty) (*fleet.RootKeyConfirmation, error) {
	return v.cfg.NextRoot.Approve(v.QuorumKey()), nil
}

func (v *Voter) handleTakeOver(ctx context.Context, _ *rpc.Empty) (*rpc.Empty, error) {
	return &rpc.Empty{}, v.TakeOver(ctx)
}

func (v *Voter) handlePresence(context.Context, *rpc.Empty) (*rpc.PresenceResponse, error) {
	return v.presence(), nil
}

// appoint adds an operator with the root key.
func (v *Voter) appoint(ctx context.Context, peer identity.Peer, req *rpc.AppointRequest) (*rpc.AppointResponse, error) {
	result, err := v.StateWriter.Appoint(ctx, req.Request, req.Proof)
	if kind := fleet.KindOf(err); kind == fleet.Denied || kind == fleet.Unauthenticated {
		v.Notes().Add(fleet.Activity{
			Kind:    fleet.AuditDenial,
			Action:  entry.KindAppointOperator.Operation(),
			Outcome: fleet.OutcomeDenied,
			Address: peer.Source,
			Hosts:   raftfsm.AuditHosts(v.Store().View, peer.Node),
			Detail:  map[string]string{"Error": kind.String(), "ClaimedOperator": fleet.RootOperator},
		})
	}
	return &rpc.AppointResponse{Result: result}, err
}

// Rejoin handles a host's request to check that it is still in the fleet.
func (v *Voter) Rejoin(ctx context.Context, request []byte) (*fleet.Node, error) {
	p, err := identity.ParseRejoin(request)
	if err != nil {
		return nil, err
	}
	if p.Fleet != v.Fleet() {
		return nil, fleet.Errorf(fleet.Unauthenticated, "the host belongs to fleet %s, but this is fleet %s",
			p.Fleet, v.Fleet())
	}

	id := fleet.NodeIDOf(p.Key)
	if err := v.Member.RefuseRemoved(id); err != nil {
		return nil, err // removal is permanent, so no consistent read is needed
	}
	if _, err := v.Member.Issuing(); err != nil {
		return nil, err
	}

	store, err := v.StateWriter.Read(ctx, false)
	if err != nil {
		return nil, err
	}
	// Check again, because the removal may have been applied during the read.
	if err := v.Member.RefuseRemoved(id); err != nil {
		return nil, err
	}

	row := store.Node(id)
	if row == nil || row.Key != p.Key {
		return nil, fleet.Errorf(fleet.NotFound, "host %s is not enrolled in this fleet", id).
			WithHint("join as a new host: fleet uninstall --purge, then fleet join --token-file FILE")
	}
	return row, nil
}

// Enrol commits a join request.
func (v *Voter) Enrol(ctx context.Context, request []byte) (*fleet.Node, error) {
	node, err := v.StateWriter.Enrol(ctx, request)
	if err != nil {
		return nil, err
	}
	// Wait for the local state to catch up, because the certificate is issued from it.
	_, err = v.StateWriter.Read(ctx, false)
	return node, err
}
