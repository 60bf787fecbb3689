package statewriter

import (
	"context"
	"encoding/json"
	"slices"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/node/ssm"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/quorum"
)

func (w *Writer) removeNode(ctx context.Context, body, proof []byte) ([]byte, error) {
	req, err := entry.ParseRemoveNode(body)
	if err != nil {
		return nil, err
	}
	done, err := w.refuseMember(ctx, fleet.NodeID(req.InstanceId))
	if err != nil {
		return nil, err
	}
	defer done()

	r, err := proposeAs[*fleet.Removal](ctx, w, &entry.RemoveNode{Authority: w.newAuthority(body, proof)})
	if err != nil {
		return nil, err
	}
	w.cfg.Logger.Info("node removed", "node", r.Node.ID, "name", r.Node.Name, "operator", r.Operator)
	return json.Marshal(ssm.DeregisterManagedInstanceResult{})
}

// Leave commits a host's signed request to leave the fleet.
func (w *Writer) Leave(ctx context.Context, request []byte) (*fleet.Removal, error) {
	return routeForHost[fleet.Removal](ctx, w, opLeave, request)
}

func (w *Writer) leave(ctx context.Context, request []byte) ([]byte, error) {
	l, err := identity.ParseLeave(request)
	if err != nil {
		return nil, err
	}
	done, err := w.refuseMember(ctx, l.Node)
	if err != nil {
		return nil, err
	}
	defer done()

	r, err := proposeAs[*fleet.Removal](ctx, w, &entry.Leave{Stamp: w.cfg.Now().UnixNano(), Request: request})
	if err != nil {
		return nil, err
	}
	w.cfg.Logger.Info("node left", "node", r.Node.ID, "name", r.Node.Name)
	return wire.Marshal(r)
}

// refuseMember rejects the removal of a host that is in Raft's configuration. Apply does this
// for voters, but does not know which hosts are eligible. Quorum changes are blocked until
// done is called, so that a host cannot be removed while it is being promoted.
func (w *Writer) refuseMember(ctx context.Context, id fleet.NodeID) (done func(), err error) {
	n := w.cfg.FSM.Store().Node(id)
	if n == nil {
		return func() {}, nil // Apply reports the unknown host
	}
	done, err = w.lockMembership(ctx)
	if err != nil {
		return nil, err
	}

	servers, err := w.cfg.Quorum.Servers()
	if err != nil {
		done()
		return nil, err
	}
	if slices.ContainsFunc(servers, func(s quorum.Server) bool { return s.ID == id }) {
		done()
		return nil, raftfsm.VoterRemovalError(n)
	}
	return done, nil
}
