package node

import (
	"context"
	"io"
	"runtime"

	"fleet/node/agent/admission"
	"fleet/node/agent/part"
	"fleet/node/agent/voter"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
)

// buildRPC registers a handler for every method in rpc.Methods.
func (n *Node) buildRPC() {
	s := rpc.NewServer(n.Log("rpc"), rpc.Methods, admission.PeerOf)
	n.rpcServer = s

	// Methods served by every host.
	n.commands.Answer(s)
	rpc.MethodListed.Handle(s, n.gossipRing.AnswerListed)
	rpc.MethodDialBack.Handle(s, n.linkProbe.DialBack)
	rpc.MethodTrust.Handle(s, rpc.IgnorePeer(n.handleTrust))
	rpc.MethodCandidate.Handle(s, n.handleCandidate)
	rpc.MethodInstallQuorum.Handle(s, n.handleInstallQuorum)
	rpc.MethodHeld.Handle(s, n.handleHeld)
	rpc.MethodGetBlob.Handle(s, n.getBlob)

	part.RegisterHandlers(s, n.parts)

	// All other methods belong to the quorum member, which can start and stop while this server runs.
	s.SetFallback(func(peer identity.Peer) (*rpc.Server, error) {
		m, err := n.memberFor(peer)
		if err != nil {
			return nil, err
		}
		return m.Handlers, nil
	})
}

// memberFor authorizes a peer and returns the member that serves it.
func (n *Node) memberFor(peer identity.Peer) (*voter.Voter, error) {
	m := n.voter.Load()
	if m == nil {
		return nil, n.admission.NotMemberError()
	}
	if err := n.admission.CheckCaller(m.Member, peer); err != nil {
		return nil, err
	}
	return m, nil
}

// handleTrust exchanges trust.json, the list of voters, with another host. The caller's identity does
// not matter, because the fleet's root key signs that file.
func (n *Node) handleTrust(_ context.Context, req *rpc.TrustRequest) (*rpc.TrustResponse, error) {
	err := n.trustStore.Adopt(req.Trust)
	return &rpc.TrustResponse{Trust: n.self.Trust().Raw()}, err
}

// handleCandidate returns this host's request to become a voter, or to rotate its issuing key.
func (n *Node) handleCandidate(_ context.Context, _ identity.Peer, req *rpc.CandidateRequest) (*rpc.CandidateResponse, error) {
	if err := n.membership.CheckRoomForLog(); err != nil {
		return nil, err
	}
	c, err := n.quorumRole.Candidate(req.NewIssuer)
	return &rpc.CandidateResponse{Candidate: c, Level: n.quorumRole.Level(), System: runtime.GOOS}, err
}

func (n *Node) handleInstallQuorum(ctx context.Context, _ identity.Peer, req *rpc.InstallQuorumRequest) (*rpc.Empty, error) {
	return &rpc.Empty{}, n.membership.InstallQuorum(ctx, req)
}

// handleHeld reports the versions of associations and parameters that this host has kept from before
// the fleet was restored from a backup.
func (n *Node) handleHeld(context.Context, identity.Peer, *rpc.Empty) (*rpc.HeldResponse, error) {
	return &rpc.HeldResponse{Associations: n.associations.Held(), Parameters: n.paramEndpoint.Held()}, nil
}

// getBlob streams a locally stored blob.
func (n *Node) getBlob(_ context.Context, _ identity.Peer, head []byte, _ io.Reader, w io.Writer) (err error) {
	h, err := rpc.ParseBlobHead(head)
	if err != nil {
		return err
	}

	r, err := n.space.Blobs.Get(h.Digest)
	if m := n.voter.Load(); err != nil && m != nil {
		// A quorum member keeps the archives of finished commands in a separate store.
		r, err = m.Histories().Get(h.Digest)
	}
	if err != nil {
		return fleet.Errorf(fleet.NotFound, "blob %s is not on this host", h.Digest)
	}
	defer r.Close() //nolint:errcheck // read only

	_, err = io.Copy(w, r)
	return err
}
