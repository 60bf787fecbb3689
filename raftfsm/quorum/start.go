package quorum

// This file starts a voter: it opens the stores, starts Raft on them, and starts the background
// goroutines. One of those runs the rollback check, which asks the other voters whether this host's
// store was replaced by an older copy. The host does not vote until it passes (see rollback.go).

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sync/semaphore"

	"fleet/node/fleet"
	"fleet/raftfsm"
)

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

// open starts Raft and the background goroutines. It closes the stores if it fails.
func open(cfg Config, s *stores, rc *raft.Config) (*Quorum, error) {
	q := &Quorum{
		cfg:           cfg,
		log:           cfg.Logger,
		stores:        s,
		dead:          make(chan struct{}),
		stopped:       make(chan struct{}),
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
		ServerAddressProvider:   dialByID{},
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
