package dispatch

// A fanout is the leader's end of the tree of relays that carries one large command. This file
// detects relays that accept the command, but then drop messages: results on their way up, or orders
// to start (releases) on their way down. Such a relay is blamed, which means that its failure is
// recorded, so that later trees avoid it.

import (
	"fleet/node/command/relay"
	"fleet/node/command/runcmd"
	"fleet/node/fleet"
)

// reportedDirectly records that a host bypassed its relay to report a result. This is not
// always the relay's fault: hosts also do so if the details cannot be relayed or the
// acknowledgement is late.
func (fan *fanout) reportedDirectly(index uint32, detail []byte) {
	fan.mu.Lock()
	defer fan.mu.Unlock()

	target := fan.items[index]
	if target == nil || target.resultArrived {
		return
	}
	target.resultArrived = true

	// Large details, and details that refer to blobs, are never relayed.
	if len(detail) > runcmd.MaxRelayedDetail {
		return
	}
	if d, err := runcmd.ParseDetail(detail); err == nil && len(d.Blobs()) > 0 {
		return
	}
	target.resultWithheld = target.via != noRelay // cleared if the relay forwards the result later or loses the route
}

// blameWithholders records a failure for each relay that withheld results.
func (fan *fanout) blameWithholders() {
	withheld := map[fleet.NodeID]int{}
	fan.mu.Lock()
	for _, target := range fan.items {
		if target.resultWithheld {
			withheld[target.via]++
		}
	}
	fan.mu.Unlock()

	for via, n := range withheld {
		fan.d.recordRelayFailure(relay.Failure{Child: via, Reason: "did not forward results", Reassigned: n}, fan.cmd.ID)
	}
}

// noteLateRelease records that a target started only after its relayed release was resent directly.
// After maxLate such cases, the relay is blamed, and its targets get their orders directly.
func (fan *fanout) noteLateRelease(index uint32) {
	if via, dropped := fan.chargeLateRelease(index); dropped {
		fan.d.recordRelayFailure(relay.Failure{Child: via, Reason: "did not forward start orders", Reassigned: maxLate}, fan.cmd.ID)
	}
}

// chargeLateRelease counts a late release against the target's relay, via. When the count reaches
// maxLate, all routes through that relay are dropped.
func (fan *fanout) chargeLateRelease(index uint32) (via fleet.NodeID, dropped bool) {
	fan.mu.Lock()
	defer fan.mu.Unlock()

	target := fan.items[index]
	if target == nil || target.via == noRelay {
		return noRelay, false
	}
	via = target.via
	if target.hasStarted() && !target.resultWithheld {
		return via, false // the relay had already reported the start
	}

	fan.late[via]++
	if fan.late[via] != maxLate {
		return via, false
	}
	for _, other := range fan.items {
		if other.via == via {
			other.detach()
		}
	}
	return via, true
}
