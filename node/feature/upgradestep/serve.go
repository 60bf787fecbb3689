package upgradestep

// This file serves fleet binaries to hosts that are upgrading. A host that is refused because too many
// uploads are in progress tries other sources, and then tries again later.

import (
	"context"
	"io"
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/bounded"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/upgradeorder"
	"fleet/raftfsm/state"
)

// Limits on concurrent uploads. Voters allow more, because at first only they have a new binary.
const (
	maxHostUploads  = 4
	maxVoterUploads = 12
)

// Answer serves binaries to other hosts.
func (u *Upgrader) Answer(s *rpc.Server) { rpc.MethodFetchProgram.Handle(s, u.send) }

// send serves the running binary to another host. A quorum member also serves a binary that an
// open command tells the caller to fetch. Binaries are not secret, since every host has one.
// The RPC method table allows one call per host at a time, and u.serving limits the total.
func (u *Upgrader) send(_ context.Context, peer identity.Peer, head []byte, _ io.Reader, w io.Writer) error {
	h, err := rpc.ParseBlobHead(head)
	if err != nil {
		return err
	}

	limit := maxHostUploads
	store := u.host.CommittedState()
	if store != nil {
		limit = maxVoterUploads
	}

	if err := u.host.CheckPeer(peer); err != nil {
		return err
	}
	binary, err := u.open(store, peer.Node, h.Digest)
	if err != nil {
		return err
	}
	defer binary.Close() //nolint:errcheck // read only

	// The semaphore has room for a voter's limit, so the lower limit of other hosts needs its own check.
	if len(u.serving) >= limit {
		return fleet.Errorf(fleet.Throttled, "limit of %d concurrent binary downloads reached on %s", limit, u.host.ID())
	}
	select {
	case u.serving <- struct{}{}:
	default:
		return fleet.Errorf(fleet.Throttled, "limit of %d concurrent binary downloads reached on %s", maxVoterUploads, u.host.ID())
	}
	defer func() { <-u.serving }()

	_, err = io.Copy(w, bounded.Reader(binary, fleet.MaxBinary))
	return err
}

// open returns the binary with the digest d, if peer may fetch it. store is nil except on a quorum member.
func (u *Upgrader) open(store *state.Store, peer fleet.NodeID, d fleet.Digest) (io.ReadCloser, error) {
	if d == u.Digest() {
		return u.openRunning()
	}

	if store == nil || !hasFetchOrder(store, peer, d) {
		return nil, fleet.Errorf(fleet.NotFound, "%s has no binary %s for %s", u.host.ID(), d, peer)
	}
	r, err := u.host.Blobs().Get(d)
	if err != nil {
		return nil, fleet.Errorf(fleet.NotFound, "binary %s not found on %s", d, u.host.ID())
	}
	return r, nil
}

// hasFetchOrder reports whether an open command tells host to fetch the binary with digest d.
func hasFetchOrder(store *state.Store, host fleet.NodeID, d fleet.Digest) bool {
	for _, c := range store.OpenCommands() {
		if c.DocumentName != upgradeorder.Document || !slices.Contains(c.Targets, host) {
			continue
		}
		var params wire.StringMap
		if err := wire.Unmarshal(c.Parameters, &params); err != nil {
			continue
		}
		if _, named := upgradeorder.FindProgramSize(params, d); named {
			return true
		}
	}
	return false
}
