package voter

import (
	"context"
	"maps"
	"slices"
	"time"

	"fleet/node/agent/part"
	"fleet/node/agent/quorumrole"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/spec/warning"
)

// QuorumWarnings returns warnings about the quorum from this member's local state. Remote
// operators get the same warnings from node/api, which also queries the other voters.
func (v *Voter) QuorumWarnings() []fleet.Warning {
	var ws []fleet.Warning
	trust := v.Trust()
	if len(trust.Voters) == 1 {
		name := v.NameOf(trust.Voters[0].Node)
		ws = append(ws, warning.OneVoter.With(name))
	}
	if v.Member.Raft.Leader() == "" {
		ws = append(ws, warning.NoQuorum.With())
	}
	return ws
}

// outage returns why this voter sees no way to commit anything, or nil.
func (v *Voter) outage() *fleet.Warning {
	switch err := v.Checks.Disagreement(); {
	case !v.Trust().HasVoter(v.ID()):
		return nil
	case err != nil:
		return new(warning.ClocksDisagree.With(err, fleet.ClockRemedy))
	case v.Member.Raft.Leader() == "":
		return new(warning.NoQuorum.With())
	}
	return nil
}

// FleetWarnings returns the fleet-wide warnings that this member contributes, such as voters that
// refused to sign for it as leader. An unreachable voter has its own warning and does not
// count as a refusal.
func (v *Voter) FleetWarnings() []fleet.Warning {
	ws := append(v.StateWriter.SizeWarnings(), v.cfg.NextRoot.Warnings()...)
	if v.Store().PausedSince() != 0 {
		ws = append(ws, warning.AutomationPaused.With())
	}
	for _, p := range v.Parts {
		if p, ok := p.Part.(part.FleetWarner); ok {
			ws = append(ws, p.FleetWarnings()...)
		}
	}

	if v.Leads() {
		ws = append(ws, v.Delivery.RelayWarnings()...)
		refusals := v.Signer.Refusals()
		for _, id := range slices.Sorted(maps.Keys(refusals)) {
			switch err := refusals[id]; fleet.KindOf(err) {
			case fleet.Unavailable, fleet.Unknown, fleet.NoQuorum:
				// The voter could not answer, which is not a refusal.
			default:
				ws = append(ws, warning.RefusedToSign.With(v.NameOf(id), err))
			}
		}
	}

	if trust := v.Trust(); trust.Epoch > quorumrole.FirstEpoch && len(trust.Voters) < 3 {
		ws = append(ws, warning.Recovered.With(trust.Epoch))
	}
	return ws
}

func (v *Voter) handleWarnings(context.Context, *rpc.Empty) (*rpc.WarningsResponse, error) {
	resp := new(rpc.WarningsResponse)
	for _, w := range v.FleetWarnings() {
		resp.Rows = append(resp.Rows, rpc.WarningRow(w))
	}
	return resp, nil
}

// leaderTimeout is how long a status request waits for the leader's warnings.
const leaderTimeout = 2 * time.Second

// leaderWarnings returns the FleetWarnings of the leader, if that is another member. Only the leader
// knows what it fails to do, such as starting a rollout or getting a command signed.
func (v *Voter) leaderWarnings(ctx context.Context) (all []fleet.Warning) {
	leader := v.Member.Raft.Leader()
	if leader == "" || leader == v.ID() {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	resp, err := rpc.MethodWarnings.Call(ctx, v.Member.RPC, rpc.QuorumHost(leader), &rpc.Empty{})
	if err != nil {
		return nil // the leader is unreachable, which has its own warning
	}

	for _, row := range resp.Rows {
		all = append(all, fleet.Warning(row))
	}
	return all
}
