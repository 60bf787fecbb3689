package statewriter

// While no two voters' clocks agree, the leader commits only quorum changes, so that an
// administrator can remove the voters whose clocks are wrong. The time in the signed request
// then confirms the leader's clock, as a second voter normally would.

import (
	"context"
	"errors"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

func clocksDisagree(err error) bool {
	e, ok := errors.AsType[*fleet.Error](err)
	return ok && e.Code == fleet.WarnClocksDisagree
}

// checkLeaderClock returns an error unless this leader's clock can be trusted to timestamp the entry.
func (w *Writer) checkLeaderClock(body entry.Body) error {
	err := w.cfg.Clock()
	if err == nil {
		return nil
	}
	if _, changesQuorum := body.(*entry.Trust); !changesQuorum {
		return err
	}
	if clocksDisagree(err) {
		return nil
	}
	return fleet.Errorf(fleet.NotLeader, "%w", err) // route retries after the next clock comparison or election
}

// executeFor executes a request that a client sent to a voter. If it seems expired while the
// leader's clock is in doubt, the error blames that clock and not the client's.
func (w *Writer) executeFor(ctx context.Context, voter fleet.NodeID, operation string, body, proof []byte) ([]byte, error) {
	answer, err := w.execute(ctx, operation, body, proof)
	if fleet.KindOf(err) != fleet.Expired {
		return answer, err
	}

	clockErr := w.cfg.Clock()
	switch {
	case clockErr == nil:
		return nil, err
	case !clocksDisagree(clockErr):
		return nil, fleet.Errorf(fleet.NotLeader, "%w", clockErr)
	case operation == ops.ChangeQuorum.Name && voter != w.cfg.Self && w.keepsVoter(body, voter):
		// Transfer leadership to the voter that forwarded the request. It accepted the client's
		// connection, so its clock agrees with the client's.
		transferErr := w.cfg.Quorum.TransferTo(ctx, voter)
		return nil, fleet.Errorf(fleet.NotLeader, "%v", errors.Join(clockErr, transferErr))
	}
	return nil, clockErr
}

// keepsVoter reports whether the root key signed a new quorum that includes a voter.
func (w *Writer) keepsVoter(body []byte, voter fleet.NodeID) bool {
	var req fleet.ChangeQuorumRequest
	if wire.StrictJSON(body, &req) != nil || len(req.Trust) == 0 {
		return false
	}
	next, err := w.nextTrust(w.cfg.FSM.Store(), req.Trust, req.After)
	return err == nil && next.HasVoter(voter)
}
