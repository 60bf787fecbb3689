package membership

// This file keeps a replaced voter from starting Raft. When a fleet loses its quorum, an
// administrator can force a recovery with other voters. That raises the epoch in trust.json, the
// signed list of voters. A voter that was offline at the time still has the old list, so it asks
// other hosts for a newer one at startup.

import (
	"context"
	"slices"
	"sync"
	"time"

	"fleet/node/agent/quorumrole"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
)

// fenceTime bounds the startup check for a forced recovery.
const fenceTime = 3 * time.Second

// RecoveredWithout reports whether the fleet was recovered by force without this host. It asks
// the other voters and a few hosts before Raft starts. A sole voter, which could commit
// immediately, asks the former voters. If no host responds it returns false, so that voters
// restarting one by one after a full outage can form a quorum.
//
// Before it returns true, it retires this host's quorum keys and Raft log.
func (ms *Manager) RecoveredWithout() bool {
	before := ms.cfg.Self.Trust()
	ms.refreshTrustAtStartup(before)

	after := ms.cfg.Self.Trust()
	if after.Epoch <= before.Epoch || ms.cfg.Role.IsVoterBy(after) {
		return false
	}

	ms.cfg.Self.SetQuorumCert(nil)
	if err := ms.cfg.Role.Retire(quorumrole.FencedBy(after)); err != nil {
		ms.cfg.Life.Fatal(err)
	}
	return true
}

// refreshTrustAtStartup asks other hosts for a trust.json that replaces before, for up to fenceTime.
func (ms *Manager) refreshTrustAtStartup(before *identity.Trust) {
	voters := ms.cfg.Self.Voters()
	if len(voters) == 1 {
		// A sole voter asks the former voters, whose issuing keys trust.json still lists.
		for _, issuer := range before.Issuers {
			voters = append(voters, issuer.Node)
		}
	}
	slices.Sort(voters)
	voters = slices.Compact(voters)

	ctx, cancel := context.WithTimeout(ms.cfg.Life.Context(), fenceTime)
	defer cancel()

	var wg sync.WaitGroup
	nonVoters := slices.DeleteFunc(ms.cfg.Addresses.Others(), before.HasVoter)
	wg.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, fenceTime/3) // do not wait long: some hosts are usually offline
		defer cancel()
		ms.cfg.Exchange.SwapWithSome(ctx, nonVoters)
	})

	for _, id := range voters {
		if id == ms.cfg.Self.ID() {
			continue
		}
		wg.Go(func() { ms.fetchTrustFromVoter(ctx, id) })
	}
	wg.Wait()
}

// fetchTrustFromVoter tries each way of getting a voter's trust.json, until one works.
func (ms *Manager) fetchTrustFromVoter(ctx context.Context, id fleet.NodeID) {
	if err := ms.cfg.Exchange.OverRPC(ctx, ms.cfg.RPC, rpc.QuorumHost(id)); err == nil {
		return
	}

	// After weeks offline, this host's certificates may be invalid, leaving only the join endpoint.
	if !ms.cfg.Exchange.Swap(ctx, id) {
		_, _, _ = ms.cfg.Exchange.CheckEnrollment(ctx, id) // unreachable hosts are ignored
	}
}
