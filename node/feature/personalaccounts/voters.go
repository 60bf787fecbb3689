package personalaccounts

import (
	"context"
	"errors"
	"time"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

const voterHedgeDelay = 800 * time.Millisecond // before asking another voter

// voters is the host's connection to its fleet.
type voters interface {
	// terms returns how long the access of a session lasts, or an error once it has ended.
	terms(ctx context.Context, request *rpc.RecordRequest) (*rpc.RecordResponse, error)

	// report adds uses of groups to the audit trail.
	report(ctx context.Context, uses []rpc.GroupUse) error

	hasLeft() bool
}

type hostVoters struct{ host Host }

func (v hostVoters) terms(ctx context.Context, request *rpc.RecordRequest) (*rpc.RecordResponse, error) {
	return rpc.CallAnyVoterUntil(ctx, rpc.MethodRecord, v.host.RPC(), v.host.Voters(), voterHedgeDelay, request, isEndOfAccess)
}

func (v hostVoters) report(ctx context.Context, uses []rpc.GroupUse) error {
	// A voter rejects an account that it does not know, as after a restore. No other would accept it.
	isRejected := func(err error) bool { return fleet.KindOf(err) == fleet.Invalid }

	request := &rpc.GroupUseReport{Uses: uses}
	_, err := rpc.CallAnyVoterUntil(ctx, rpc.MethodReportGroups, v.host.RPC(), v.host.Voters(), voterHedgeDelay, request, isRejected)
	if isRejected(err) {
		v.host.Log("accounts").Warn("the voters did not audit a use of groups", "err", err)
		return nil
	}
	return err
}

func (v hostVoters) hasLeft() bool { return v.host.Left() }

// noVoters is the connection of the guard, which has no keys and so cannot reach a voter.
type noVoters struct{}

var errNoAgent = errors.New("the agent is not running")

func (noVoters) terms(context.Context, *rpc.RecordRequest) (*rpc.RecordResponse, error) {
	return nil, errNoAgent
}

func (noVoters) report(context.Context, []rpc.GroupUse) error { return errNoAgent }
func (noVoters) hasLeft() bool                                { return false }
