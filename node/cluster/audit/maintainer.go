package audit

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/spec/warning"
	"fleet/node/system/disk"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
	"fleet/raftfsm/timereset"
)

// Host is the quorum member that stores the trail.
type Host interface {
	ID() fleet.NodeID
	Leader() fleet.NodeID
	OtherVoters() []fleet.NodeID
	Store() *state.Store
	Propose(ctx context.Context, body entry.Body) (raftfsm.Answer, error)
	Stamp() time.Time
	QuorumRPC() *rpc.Client
	Disk() *disk.Budget
	Log(component string) *slog.Logger
}

const (
	writePause    = 100 * time.Millisecond // batches the lines of several log entries
	writeRetry    = 5 * time.Second
	maintainEvery = time.Minute
	fillRetry     = 5 * time.Second
)

// Maintainer writes, repairs and trims a Store.
//
// Every voter derives the same numbered lines from the Raft log, and stores them in segments: files
// of consecutive lines. A voter that catches up from a Raft snapshot skips log entries, so it has to
// fill the resulting gaps with lines from the other voters.
type Maintainer struct {
	*Store
	Notes *Notes

	host      Host
	log       *slog.Logger
	retention time.Duration

	requests chan chan []fleet.NodeID // from Complete; each gets the result of a pass

	// Only maintain uses the next two fields.
	lacking  map[uint64]time.Time // by segment: when fetching last left it incomplete
	verified bool                 // the newest segment was found to match the state

	oldestKept atomic.Pointer[string] // time of the oldest line; set while the disk budget shortens retention
}

// New returns a Maintainer for the store in dir. Lines are kept for retention.
func New(h Host, dir string, retention time.Duration) *Maintainer {
	log := h.Log("audit")
	store := Open(dir)
	store.resets = func() timereset.List { return h.Store().TimeResets() }
	return &Maintainer{
		Store:     store,
		Notes:     openNotes(h, dir, log),
		host:      h,
		log:       log,
		retention: retention,
		requests:  make(chan chan []fleet.NodeID),
		lacking:   map[uint64]time.Time{},
	}
}

// Run writes, completes and trims the trail until ctx is done.
func (m *Maintainer) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() { m.Notes.run(ctx) })
	wg.Go(func() { m.maintain(ctx) })
	wg.Go(func() { m.watch(ctx) })
	m.flushLoop(ctx)
	wg.Wait()
	m.Sync()
	return nil
}

// flushLoop flushes lines as they arrive.
func (m *Maintainer) flushLoop(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.wake:
		}

		if err := m.Flush(); err != nil {
			m.log.Error("cannot write the audit trail", "err", err)
			m.retryFlush(ctx)
		}
		sleep.For(ctx, writePause)
	}
}

// retryFlush repeats a failed flush until it succeeds or ctx is done.
func (m *Maintainer) retryFlush(ctx context.Context) {
	for sleep.For(ctx, writeRetry) {
		if m.Flush() == nil {
			return
		}
	}
}

// maintain fills and trims the trail periodically, after a snapshot, and when Complete asks.
func (m *Maintainer) maintain(ctx context.Context) {
	store := m.host.Store()
	backoff := sleep.Backoff{First: fillRetry, Max: maintainEvery}
	var request chan []fleet.NodeID // set if a call of Complete waits for this pass
	for ctx.Err() == nil {
		// Installing a snapshot replaces the state store, and may leave new gaps.
		if current := m.host.Store(); current != store {
			store = current
			m.verified = false
			clear(m.lacking)
		}

		m.scan()
		missed := m.fill(ctx)

		// Try again sooner, with backoff, while unreachable voters may have missing lines.
		pause := maintainEvery
		if len(missed) == 0 {
			backoff.Reset()
		} else {
			pause = backoff.Next()
		}
		if request != nil {
			request <- missed
		}

		m.noteRepairs()
		if err := m.trim(); err != nil {
			m.log.Warn("cannot delete old audit lines", "err", err)
		}

		request = m.awaitNextPass(ctx, store, pause)
	}
}

// awaitNextPass waits until pause has passed, a snapshot replaces store, or Complete asks for a pass.
// In the last case, it returns the channel for the result. Otherwise it returns nil.
func (m *Maintainer) awaitNextPass(ctx context.Context, store *state.Store, pause time.Duration) chan []fleet.NodeID {
	timer := time.NewTimer(pause)
	defer timer.Stop()

	select {
	case <-ctx.Done():
	case <-timer.C:
	case <-store.Abandoned():
	case request := <-m.requests:
		clear(m.lacking) // also ask for the lines that no voter had last time
		return request
	}
	return nil
}

// Complete copies the missing lines from the other voters now. It returns the unreachable
// voters that may have more, unless ctx ends first.
func (m *Maintainer) Complete(ctx context.Context) (missed []fleet.NodeID) {
	done := make(chan []fleet.NodeID, 1)
	select {
	case m.requests <- done:
	case <-ctx.Done():
	}
	select {
	case missed = <-done:
	case <-ctx.Done():
	}
	return missed
}

// diskAllowance is the trail's share of the disk budget. It does not shrink with the free space: filling
// the disk must not erase the trail.
func (m *Maintainer) diskAllowance() int64 { return m.host.Disk().Quarter() / 2 }

// expired reports whether a segment's first line is older than the retention. It uses the time
// of the log, so that one wrong clock cannot erase the trail.
func (m *Maintainer) expired(n uint64) bool {
	cutoff := time.Unix(0, m.host.Store().LastStamp()).Add(-m.retention)
	began := m.startTime(n)
	return began != "" && began < cutoff.UTC().Format(fleet.AuditTimeLayout)
}

// trim deletes the oldest segments once all their lines have expired, or to make room.
func (m *Maintainer) trim() error {
	segments := m.Segments()
	used := m.Used()

	keep := 0 // index of the oldest segment to keep; the newest is always kept
	for keep < len(segments)-1 {
		// All lines of a segment have expired if the first line of the next one has.
		if used <= m.diskAllowance() && !m.expired(segments[keep+1]) {
			break
		}
		used -= m.file(segments[keep]).size
		keep++
	}
	if keep > 0 {
		if err := m.StartAt(FirstLine(segments[keep])); err != nil {
			return err
		}
	}

	var oldestKept *string
	if len(segments) > 0 {
		oldestKept = m.startIfCutByBudget(segments[keep], used)
	}
	m.oldestKept.Store(oldestKept)
	return nil
}

// startIfCutByBudget returns the time of the trail's first line if the disk budget, rather than the
// retention, limits the trail. Otherwise it returns nil. used is the size of the trail in bytes.
func (m *Maintainer) startIfCutByBudget(oldestSegment uint64, used int64) *string {
	// Lines are numbered from 1, and trim moves the start to the first line of a segment.
	wasTrimmed := m.Start() > 1 && m.Start() == FirstLine(oldestSegment)
	if !wasTrimmed {
		return nil
	}
	if used <= m.diskAllowance()/2 {
		return nil // there is plenty of room now
	}

	began := m.startTime(oldestSegment)
	if began == "" || m.expired(oldestSegment) {
		return nil
	}
	return &began
}

// Warnings reports lines that are not written, damaged, or deleted early.
func (m *Maintainer) Warnings() []fleet.Warning {
	var all []fleet.Warning
	if err := m.Err(); err != nil {
		all = append(all, warning.AuditUnwritable.With(err))
	}
	if evidence, unrepaired := m.damage(); unrepaired > 0 {
		all = append(all, warning.AuditDamaged.With())
	} else if len(evidence) > 0 {
		all = append(all, warning.AuditRepaired.With())
	}
	if since := m.oldestKept.Load(); since != nil {
		date := (*since)[:len(time.DateOnly)]
		all = append(all, warning.AuditBudget.With(date))
	}
	return all
}

// Answer registers the RPC handlers for other voters.
func (m *Maintainer) Answer(s *rpc.Server) {
	rpc.MethodAuditLines.Handle(s, rpc.IgnorePeer(m.serveLines))
	rpc.MethodNote.Handle(s, func(ctx context.Context, peer identity.Peer, req *rpc.NoteRequest) (*rpc.Empty, error) {
		return &rpc.Empty{}, m.Notes.propose(ctx, peer.Node, req.Notes)
	})
}

func (m *Maintainer) serveLines(_ context.Context, req *rpc.AuditLinesRequest) (*rpc.AuditLinesResponse, error) {
	if !slices.Contains(m.Segments(), req.Segment) {
		return &rpc.AuditLinesResponse{Start: m.Start()}, nil
	}
	return &rpc.AuditLinesResponse{Lines: m.segment(req.Segment).text(), Start: m.Start()}, nil
}
