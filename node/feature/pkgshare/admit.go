package pkgshare

// A peer serves only the unfinished targets of a patch command that names it in Via.

import (
	"context"
	"slices"
	"sync"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/patchwire"
	"fleet/node/spec/definition"
	"fleet/node/trust/ticket"
	"fleet/raftfsm/state"
)

const (
	admissionAge  = time.Minute
	maxAdmissions = 4096
	voterTimeout  = 3 * time.Second
)

// admissions remembers when voters confirmed targets, so that they are not asked for each file.
type admissions struct {
	mu sync.Mutex // guards:
	at map[rpc.PatchTargetRequest]time.Time
}

func (a *admissions) has(req rpc.PatchTargetRequest) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return time.Since(a.at[req]) < admissionAge
}

func (a *admissions) add(req rpc.PatchTargetRequest) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.at == nil || len(a.at) >= maxAdmissions {
		a.at = map[rpc.PatchTargetRequest]time.Time{}
	}
	a.at[req] = time.Now()
}

var errNotAdmitted = fleet.Errorf(fleet.Denied,
	"packages are served only to the targets of a running %s command that names this peer", definition.PatchDocument)

// admit verifies a caller's ticket, and returns its command.
func (a *Agent) admit(ctx context.Context, caller fleet.NodeID, b []byte) (fleet.CommandID, error) {
	signed, err := ticket.ParseSigned(b)
	if err != nil {
		return "", errNotAdmitted
	}
	t, err := signed.Verify(a.host.Trust())
	if err != nil {
		return "", err
	}
	now, known := a.host.FleetTime()
	if !known {
		return "", fleet.Errorf(fleet.Unavailable, "the peer has no contact with the voters")
	}

	_, _, patches := document.BuiltinByDigest(definition.PatchDocument, t.Document.String())
	asRoot := t.RunAs == "" || t.RunAs == "root"
	expired := now.UnixNano() > t.Expires
	if !patches || !asRoot || expired {
		return "", errNotAdmitted
	}

	// The ticket does not show whether the caller has finished, or whether Via names this peer.
	req := rpc.PatchTargetRequest{Command: t.Command, Node: caller}
	if a.admitted.has(req) {
		return t.Command, nil
	}
	proof, err := rpc.CallAnyVoter(ctx, rpc.MethodPatchTarget, a.host.RPC(), a.host.Voters(), voterTimeout, &req)
	if err != nil {
		return "", err
	}

	// Check the answer against the ticket, so that one voter cannot admit a host that is not a target.
	if !ticket.VerifyPath(t.Root, t.Targets, proof.Index, caller, proof.Path) {
		return "", errNotAdmitted
	}
	a.admitted.add(req)
	return t.Command, nil
}

// handlePatchTarget handles, on a voter, the RPC that admit sends to confirm a target.
func (a *Agent) handlePatchTarget(_ context.Context, peer identity.Peer, req *rpc.PatchTargetRequest) (*rpc.PatchTargetResponse, error) {
	if err := a.host.CheckPeer(peer); err != nil {
		return nil, err
	}

	var c *fleet.Command
	store := a.host.CommittedState()
	if store != nil {
		c = store.Command(req.Command)
	}
	if c == nil {
		return nil, fleet.Errorf(fleet.Unavailable, "the voter does not know the command")
	}

	var parameters wire.StringMap
	if err := wire.Unmarshal(c.Parameters, &parameters); err != nil {
		return nil, errNotAdmitted
	}
	namesPeer := slices.ContainsFunc(parameters["Via"], func(p string) bool { return patchwire.Peer(p).ID() == peer.Node })
	if !namesPeer {
		return nil, errNotAdmitted
	}

	i, targeted := state.TargetIndex(c, req.Node)
	if !targeted {
		return nil, errNotAdmitted
	}
	if row := store.Invocation(c.ID, i); row == nil || row.State.Final() {
		return nil, errNotAdmitted
	}
	return &rpc.PatchTargetResponse{Index: i, Path: ticket.Path(c.Targets, int(i))}, nil
}
