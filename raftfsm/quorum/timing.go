package quorum

// This file defines the timeouts for elections, replication and disk operations.

import (
	"cmp"
	"time"
)

// Timing holds Raft's timeouts. All voters must start from the same values, but can
// scale them differently with Times.
type Timing struct {
	Heartbeat time.Duration // a follower starts an election after 1 to 2 times this without leader contact
	Lease     time.Duration // a leader steps down after this long without a majority; at most Heartbeat
	Commit    time.Duration // followers get missed entries and the commit index within 1 to 2 times this
	RPC       time.Duration // timeout of one RPC, including the peer's disk I/O; scaled up for large snapshots
	Disk      time.Duration // timeout of one disk operation, after which the store has failed

	// maxProofAge is the age up to which a response proves leadership (see proof.go); Lease when zero.
	maxProofAge time.Duration
}

// Timings for production, for a few nodes on one machine, and for hundreds of nodes on one
// machine, where scheduling delays can reach a second. With CrowdedTiming, requests time out
// before an election completes.
var (
	DefaultTiming = Timing{
		Heartbeat: time.Second,
		Lease:     time.Second, // stepping down sooner would only turn a short stall into an election
		Commit:    100 * time.Millisecond,
		RPC:       5 * time.Second,
		Disk:      10 * time.Second,

		maxProofAge: 500 * time.Millisecond,
	}
	FastTiming = Timing{
		Heartbeat: 400 * time.Millisecond,
		Lease:     200 * time.Millisecond,
		Commit:    50 * time.Millisecond,
		RPC:       2 * time.Second,
		Disk:      10 * time.Second,
	}
	CrowdedTiming = Timing{
		Heartbeat: 5 * time.Second,
		Lease:     2500 * time.Millisecond,
		Commit:    50 * time.Millisecond,
		RPC:       15 * time.Second,
		Disk:      30 * time.Second,
	}
)

// Times returns t for a slower network or busier voters. Commits take no longer than before.
func (t Timing) Times(multiplier int) Timing {
	t.maxProofAge = cmp.Or(t.maxProofAge, t.Lease) // not scaled, because another voter may still use t
	t.Heartbeat *= time.Duration(multiplier)
	t.Lease *= time.Duration(multiplier)
	t.RPC *= time.Duration(multiplier)
	return t
}
