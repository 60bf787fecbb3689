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
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sync/semaphore"

	"fleet/node/fleet"
	"fleet/node/lib/errno"
	"fleet/raftfsm"
)

// FSM is the state machine: *raftfsm.FSM outside tests. Apply returns a
// raftfsm.Answer.
type FSM interface {
	raft.FSM

	// Applied returns the index of the last entry that was applied or restored.
	Applied() uint64
}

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

// Open starts this host's Raft node from its stores. The error kind is Corrupt if the store
// fails validation, NotFound if there is none, and Conflict if another process has it open.
func Open(cfg Config) (*Quorum, error) {
	if cfg.Timing == (Timing{}) {
		cfg.Timing = DefaultTiming
	}

	var s *stores
	var err error
	if cfg.Memory {
		s, err = memoryStores(cfg.Self, cfg.Bootstrap)
	} else {
		s, err = openStores(cfg.Dir, cfg.Self, cfg.Logger)
	}
	if err != nil {
		return nil, err
	}
	return open(cfg, s, raftConfig(cfg))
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

// open starts Raft and the background goroutines. It closes the stores if it fails.
func open(cfg Config, s *stores, rc *raft.Config) (*Quorum, error) {
	q := &Quorum{
		cfg:           cfg,
		log:           cfg.Logger,
		stores:        s,
		dead:          make(chan struct{}),
		changed:       make(chan struct{}),
		commitSignal:  make(chan struct{}, 1),
		proposalSlots: semaphore.NewWeighted(maxProposals),
	}
	q.ctx, q.cancel = context.WithCancel(context.Background())
	q.admission.open = make(chan struct{})
	q.doubt = doubt{
		limit: cmp.Or(cfg.Timing.maxProofAge, cfg.Timing.Lease),
		hold:  2 * cfg.Timing.RPC,
	}
	q.reads.verify = q.verify

	q.stream = newStreamLayer(q.ctx, cfg)
	logger := newRaftLogger(cfg.Logger)
	rc.Logger = logger
	q.trans = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream:                  q.stream,
		MaxPool:                 keptConns,
		MaxRPCsInFlight:         1, // no pipelining; see the package comment
		Timeout:                 cfg.Timing.RPC,
		Logger:                  logger,
		MsgpackUseNewTimeFormat: true,
	})

	if err := q.start(rc); err != nil {
		q.cancel()
		err = errors.Join(err, q.trans.Close(), s.close())
		q.stream.wait()
		return nil, err
	}
	return q, nil
}

// onDisk reports whether the stores are in a quorum directory.
func (c *Config) onDisk() bool { return !c.Memory && c.Dir != "" }

// start starts Raft on the guarded stores, and then the background goroutines.
func (q *Quorum) start(rc *raft.Config) (err error) {
	cfg := q.cfg
	defer func() {
		if p := recover(); p != nil { // Raft panics if its log has a gap
			err = errCorruptStore(cfg.Dir, "raft failed to start: %v", p)
		}
	}()

	// The rollback check needs the store's progress from before Raft can advance it.
	storeGuard := &guard{limit: cfg.Timing.Disk}
	logs, stable, snaps := q.stores.guarded(storeGuard)
	progress, err := readStanding(logs, stable, snaps)
	if err != nil {
		return fmt.Errorf("read the store's term and last log index: %w", err)
	}
	q.marks.rows, err = readMarksFromLog(logs)
	if err != nil {
		return fmt.Errorf("read the voters' log positions: %w", err)
	}

	transport := gatedTransport{
		provingTransport: provingTransport{NetworkTransport: q.trans, doubt: &q.doubt, lease: cfg.Timing.Lease},
		q:                q,
		rpc:              make(chan raft.RPC),
	}

	// One value is both the state machine and the snapshot store, so that it can verify a snapshot
	// from another voter before storing it; see received.go.
	staged := q.newStaging(snaps)
	q.raft, err = raft.NewRaft(rc, staged, logs, stable, staged, transport)
	if err != nil {
		if newer, ok := errors.AsType[*raftfsm.NewerError](staged.startErr); ok {
			return fleet.Errorf(fleet.Conflict, "quorum store %s was written by a newer release: %w", cfg.Dir, newer).
				WithHint("install that release again: a voter cannot be downgraded after the feature level has risen")
		}
		return fmt.Errorf("start raft: %w", errors.Join(err, staged.startErr))
	}

	// Arm the guard only now, because q.stopOnStoreError needs q.raft.
	storeGuard.setFailureHandler(q.stopOnStoreError)
	staged.started.Store(true)
	q.workers.Go(func() {
		// Replay first, so that a leader cannot replace entries that were already applied.
		staged.replay(logs, staged.restored+1)
		transport.forward()
	})
	q.startMonitors(progress, storeGuard, &staged.applied)
	return nil
}

// newStaging wraps the state machine and the snapshot store. It loads the log position that this host
// had applied before it restarted, up to which the log is replayed.
func (q *Quorum) newStaging(snaps *snapshotStore) *staging {
	var applied position
	if q.cfg.onDisk() {
		applied = recordedPosition(q.cfg.Dir)
	}

	staged := &staging{snapshotStore: snaps, fsm: q.cfg.FSM, replayed: make(chan struct{})}
	staged.applied.Store(&applied)
	return staged
}

// startMonitors starts the rollback check, and the goroutines that follow leadership, process
// pauses, commits and the disk.
func (q *Quorum) startMonitors(progress Standing, storeGuard *guard, applied *atomic.Pointer[position]) {
	if q.cfg.Ask == nil {
		close(q.admission.open)
	} else {
		q.workers.Go(func() { q.seekAdmission(progress) })
	}

	q.doubt.tick(time.Now())
	q.workers.Go(q.followLeadership)
	q.workers.Go(q.watchPauses)
	q.workers.Go(q.notifyCommits)

	probe := q.cfg.Probe
	if probe == nil && q.cfg.onDisk() {
		probe = diskProbe(q.cfg.Dir, applied)
	}
	if probe != nil {
		q.workers.Go(func() { q.watchDisk(storeGuard, probe) })
	}
}

// storeError wraps a failure of the store in dir, adding a hint if the user can act on it.
func storeError(dir string, err error) error {
	if errors.Is(err, errCorrupt) {
		return errCorruptStore(dir, "%w", err)
	}
	if errno.Is(err, syscall.ENOSPC) {
		return fleet.Errorf(fleet.Unavailable, "quorum store: %w", err).
			WithHint("free some space on the disk of the data directory; the service restarts automatically, " +
				"but a foreground agent must be restarted with: fleet agent")
	}
	return fmt.Errorf("quorum store: %w", err)
}

// stopOnStoreError stops this Raft node after a store failure.
func (q *Quorum) stopOnStoreError(err error) { q.stopWithFatalError(storeError(q.cfg.Dir, err)) }

// stopWithFatalError stops this Raft node because its store is unusable, and calls Fatal.
func (q *Quorum) stopWithFatalError(err error) {
	q.failOnce.Do(func() {
		close(q.dead)
		q.stepDown()
		q.shutdown()        // stop voting
		_ = q.trans.Close() // stop heartbeats, so that the others elect a leader; never fails
		q.cfg.Fatal(err)
	})
}

// shutdown calls Raft's Shutdown once and caches the future, because the future from a second
// call would not wait.
func (q *Quorum) shutdown() raft.Future {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.shutdownFuture == nil {
		q.shutdownFuture = q.raft.Shutdown()
	}
	return q.shutdownFuture
}

// Close transfers leadership, drains pending calls and stops Raft. If ctx is done first, it
// returns an error, and the process must exit without reopening the store.
func (q *Quorum) Close(ctx context.Context) error {
	q.closeOnce.Do(func() { q.closeErr = q.close(ctx) })
	return q.closeErr
}

// Abandon is like Close without the leadership transfer, for a host that is no longer a quorum
// member. It closes the connections first, so that peers stop counting this host. A leader
// then steps down, which completes its pending calls.
func (q *Quorum) Abandon(ctx context.Context) error {
	q.closeOnce.Do(func() {
		err := q.trans.Close()
		q.trans.CloseStreams()
		q.closeErr = errors.Join(err, q.drainAndStop(ctx))
	})
	return q.closeErr
}

func (q *Quorum) close(ctx context.Context) error {
	if q.IsLeader() {
		if err := q.TransferLeadership(ctx); err != nil {
			q.log.Debug("leadership transfer failed", "err", err)
		}
	}
	return q.drainAndStop(ctx)
}

// drainAndStop drains pending calls and stops Raft.
func (q *Quorum) drainAndStop(ctx context.Context) error {
	// Drain first: Raft drops queued calls on shutdown, and their callers would block forever.
	if err := q.calls.close(ctx, q.dead); err != nil {
		return fmt.Errorf("close quorum: wait for pending calls: %w", err)
	}

	q.cancel()
	ended := q.shutdown()
	err := q.trans.Close()
	q.trans.CloseStreams()

	done := make(chan struct{})
	go func() { // leaks until the process exits if Raft hangs
		defer close(done)
		_ = ended.Error() // waits; always nil
		q.workers.Wait()
		q.stream.wait()
	}()
	select {
	case <-done:
		return errors.Join(err, q.stores.close())
	case <-ctx.Done():
		return fmt.Errorf("close quorum: %w", context.Cause(ctx))
	}
}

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

// gate tracks calls in progress. Closing it rejects new calls and waits for the existing ones.
type gate struct {
	mu     sync.Mutex // guards the fields below
	inside int
	closed bool
	empty  chan struct{} // closed when the gate is closed and no calls remain
}

func (g *gate) enter() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return false
	}
	g.inside++
	return true
}

func (g *gate) leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.inside--
	if g.closed && g.inside == 0 {
		close(g.empty)
	}
}

// close waits for all calls to finish. It returns early if dead is closed, since they may then
// never finish.
func (g *gate) close(ctx context.Context, dead <-chan struct{}) error {
	g.mu.Lock()
	g.closed = true
	g.empty = make(chan struct{})
	if g.inside == 0 {
		close(g.empty)
	}
	g.mu.Unlock()

	select {
	case <-g.empty:
		return nil
	case <-dead:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
