// Package quorum wraps Raft. It creates and opens the stores, proposes entries, serves
// linearizable reads and tracks leadership.
//
// Invariants:
//   - A store that is missing, empty, truncated, corrupt or from another host is
//     rejected, because a voter with an empty log would let a minority elect a
//     leader that lacks acknowledged entries. So is damage that could also have
//     come from a crash.
//   - After any store error or disk timeout, this host stops voting and leading:
//     Raft is disconnected immediately, and Fatal asks the process to exit. (After
//     a failed fsync, bbolt's next commit reports success, and a leader with a hung
//     disk would lead forever, since heartbeats need no disk.)
//   - Other voters detect a store that was rolled back to an older copy before
//     this host votes or acknowledges anything (rollback.go).
//   - A snapshot from another voter is stored only if Restore accepted it
//     (received.go).
//   - Propose distinguishes entries that were not proposed (safe to retry
//     elsewhere) from an unknown outcome (safe to retry only with the same nonce).
//   - ReadIndex returns an index that covers every entry acknowledged anywhere
//     before it was called, or an error.
//   - Leader-only work runs only between a term's barrier and the end of the term,
//     one run at a time.
//
// Raft's own primitives are not enough: VerifyLeader accepts stale responses (see proof.go),
// AppliedIndex runs ahead of the state machine, and Raft's internal entries never reach the
// state machine, so waiting for the commit index can block forever. Pipelining is off, because
// a follower's stalled disk could then block replication until the leader restarts.
package quorum

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sync/semaphore"

	"fleet/node/fleet"
)

// FSM is the state machine: *raftfsm.FSM outside tests. Apply returns a
// raftfsm.Answer.
type FSM interface {
	raft.FSM

	// Applied returns the index of the last entry that was applied or restored.
	Applied() uint64
}

// Log compaction settings. Entries are at most 256 KiB and usually far below 1 KiB, so the log
// stays within tens of megabytes.
const (
	snapshotThreshold = 8192 // entries since the last snapshot before the next is taken
	snapshotInterval  = 2 * time.Minute
	trailingLogs      = 8192 // entries kept behind a snapshot for followers that lag
	maxAppendEntries  = 64
)

// Config configures a Quorum. All fields without a default are required.
type Config struct {
	// Dir is the quorum directory (store.uuid, raft.db, snapshots/), made by
	// Create. Unused with Memory.
	Dir  string
	Self fleet.NodeID // also this host's address in Raft
	FSM  FSM

	// Listener accepts authenticated connections from other quorum members, and Dial connects to
	// one by ID. Both must allow only identities with the quorum role, because a Raft peer can
	// halt the fleet or rewrite its state.
	Listener net.Listener
	Dial     func(ctx context.Context, node fleet.NodeID) (net.Conn, error)

	// These support rollback detection. Ask calls Vouch on another quorum member. Voters returns
	// the voters in trust.json. Mark returns a voter's log progress from the state machine. If Ask
	// is nil, as in tests, the check is skipped.
	Ask    func(ctx context.Context, node fleet.NodeID, s Standing) (Verdict, error)
	Voters func() []fleet.NodeID
	Mark   func(node fleet.NodeID) fleet.VoterMark

	// Applied returns another quorum member's applied index, for CaughtUp.
	Applied func(ctx context.Context, node fleet.NodeID) (uint64, error)

	Timing Timing // defaults to DefaultTiming

	// Memory keeps the stores in memory, for tests. With Memory, Bootstrap makes this host the
	// only voter, as Create does for a store on disk.
	Memory    bool
	Bootstrap bool

	// Probe writes and fsyncs a few bytes on the store's disk. If it is nil, a file in Dir is
	// used, or no probe with Memory.
	Probe func() error

	// Fatal is called once if a store fails. The Quorum commits nothing afterward, and the process
	// must exit. Fatal must not block, and may be called from any goroutine.
	Fatal func(error)

	Logger *slog.Logger
}

// Quorum is this host's Raft node. It is safe for concurrent use.
type Quorum struct {
	cfg      Config
	log      *slog.Logger
	raft     *raft.Raft
	trans    *raft.NetworkTransport
	stream   *streamLayer
	stores   *stores
	doubt    doubt           // when heartbeats cannot prove leadership; see proof.go
	reads    readBatches     // linearizable reads; see read.go
	ctx      context.Context // canceled when Close starts to shut Raft down
	cancel   context.CancelFunc
	workers  sync.WaitGroup // background goroutines
	calls    gate           // pending Raft calls, which must finish before shutdown
	dead     chan struct{}  // closed when a store failed
	stopped  chan struct{}  // closed when Raft's goroutines have exited
	failOnce sync.Once      // handles only the first store failure

	admission admission // whether this host has passed the rollback check
	marks     marks     // the peers' known progress, for their rollback checks

	commitSignal  chan struct{}       // wakes notifyCommits
	proposals     atomic.Int64        // the number of uncommitted proposals
	proposalBytes atomic.Int64        // their total size
	proposalSlots *semaphore.Weighted // see awaitTurn

	mu             sync.Mutex      // guards the fields below
	term           uint64          // the term in which this host is leader and has passed the barrier, or 0
	changed        chan struct{}   // closed and replaced when term changes
	shutdownFuture raft.Future     // set when Raft's Shutdown is first called
	writes         []time.Duration // latencies of the last three disk probes

	closeOnce sync.Once
	closeErr  error
}

// raftConfig returns the Raft settings that all voters use.
func raftConfig(cfg Config) *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(cfg.Self)
	c.HeartbeatTimeout = cfg.Timing.Heartbeat
	const diskLatency = 0 // not measured yet; watchDisk adjusts the timeout later
	c.ElectionTimeout = electionTimeout(cfg.Timing, diskLatency)
	c.LeaderLeaseTimeout = cfg.Timing.Lease
	c.CommitTimeout = cfg.Timing.Commit
	c.MaxAppendEntries = maxAppendEntries
	c.SnapshotThreshold = snapshotThreshold
	c.SnapshotInterval = snapshotInterval
	c.TrailingLogs = trailingLogs
	c.NoLegacyTelemetry = true
	c.ShutdownOnRemove = false // a removed host must keep responding until an operator notifies it
	return c
}

// onDisk reports whether the stores are in a quorum directory.
func (c *Config) onDisk() bool { return !c.Memory && c.Dir != "" }

// Stats is Raft's status, for display only.
type Stats struct {
	State     string // "Leader", "Follower", "Candidate" or "Shutdown"
	Term      uint64
	LastIndex uint64 // index of the last log entry
}

// Stats returns this host's Raft status.
func (q *Quorum) Stats() Stats {
	return Stats{State: q.raft.State().String(), Term: q.raft.CurrentTerm(), LastIndex: q.raft.LastIndex()}
}

// LastContact returns when this host last heard from a leader: the current time on the leader,
// and zero if never.
func (q *Quorum) LastContact() time.Time {
	if q.IsLeader() {
		return time.Now()
	}
	return q.raft.LastContact()
}
