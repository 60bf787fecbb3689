package pkgshare

import (
	"context"
	"errors"
	"io"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/state"
)

// Host is the interface to the node that an Agent runs on.
type Host interface {
	ID() fleet.NodeID
	Voters() []fleet.NodeID
	RPC() *rpc.Client
	Trust() *identity.Trust
	FleetTime() (time.Time, bool)
	CommittedState() *state.Store
	CheckPeer(peer identity.Peer) error
}

// Agent connects a host's Server and its patch processes with other hosts.
type Agent struct {
	host     Host
	server   *Server
	admitted admissions
}

// NewAgent returns the agent of a host.
func NewAgent(h Host, s *Server) *Agent { return &Agent{host: h, server: s} }

// Answer registers the methods of this package.
func (a *Agent) Answer(s *rpc.Server) {
	rpc.MethodPatchTarget.Handle(s, a.handlePatchTarget)
	rpc.MethodFetchPackage.Handle(s, func(ctx context.Context, peer identity.Peer, b []byte, _ io.Reader, w io.Writer) error {
		var head rpc.PackageHead
		if err := wire.Unmarshal(b, &head); err != nil {
			return fleet.Errorf(fleet.Invalid, "%w", err)
		}
		return a.serve(ctx, peer.Node, head, w)
	})
}

func (a *Agent) serve(ctx context.Context, caller fleet.NodeID, head rpc.PackageHead, w io.Writer) error {
	command, err := a.admit(ctx, caller, head.Ticket)
	if err != nil {
		return err
	}
	return a.server.Serve(ctx, command, Request{head.Package, head.Digest}, w)
}

// fetch writes the answer of a peer, which may be this host.
func (a *Agent) fetch(ctx context.Context, peer fleet.NodeID, head rpc.PackageHead, w io.Writer) error {
	if peer == a.host.ID() {
		return a.serve(ctx, peer, head, w)
	}
	r, err := rpc.MethodFetchPackage.Call(ctx, a.host.RPC(), rpc.Agent(peer), head, nil)
	if err != nil {
		return err
	}
	_, err = io.Copy(w, r)
	return errors.Join(err, r.Close())
}
