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
type Maintainer struct {
	*Store
	Notes *Notes

	host      Host
	log       *slog.Logger
	retention time.Duration

	requests chan chan []fleet.NodeID // from Complete; each gets the result of a pass

	// Only k.maintain uses the next two fields.
	lacking  map[uint64]time.Time // by segment: when fetching last left it incomplete
	verified bool                 // the newest segment was found to match the state

	oldestKept atomic.Pointer[string] // time of the oldest line; set while the disk budget shortens retention
}

// New returns a Maintainer for the store in dir. Lines are kept for retention.
func New(h Host, dir string, retention time.Duration) *Maintainer {
	log := h.Log("audit")
	return &Maintainer{Store: Open(dir), Notes: openNotes(h, dir, log), host: h, log: log, retention: retention, requests: make(chan chan []fleet.NodeID), lacking: map[uint64]time.Time{}}
}

// Run writes, completes and trims the trail until ctx is done.
func (k *Maintainer) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() { k.Notes.run(ctx) })
	wg.Go(func() { k.maintain(ctx) })
	wg.Go(func() { k.watch(ctx) })
	k.write(ctx)
	wg.Wait()
	k.Sync()
	return nil
}

func (k *Maintainer) write(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-k.wake:
		}
		if err := k.Flush(); err != nil {
			k.log.Error("cannot write the audit trail", "err", err)
			for sleep.For(ctx, writeRetry) && k.Flush() != nil { //nolint:revive // the condition does the work
			}
		}
		sleep.For(ctx, writePause)
	}
}

func (k *Maintainer) maintain(ctx context.Context) {
	store, retry := k.host.Store(), fillRetry
	var request chan []fleet.NodeID
	for ctx.Err() == nil {
		if current := k.host.Store(); current != store { // a snapshot may have skipped lines
			store, k.verified = current, false
			clear(k.lacking)
		}
		k.scan()
		pause := maintainEvery
		missed := k.fill(ctx)
		if len(missed) == 0 {
			retry = fillRetry
		} else {
			pause, retry = retry, min(2*retry, maintainEvery)
		}
		if request != nil {
			request <- missed
			request = nil
		}
		k.noteRepairs()
		if err := k.trim(); err != nil {
			k.log.Warn("cannot delete old audit lines", "err", err)
		}
		timer := time.NewTimer(pause)
		select {
		case <-ctx.Done():
		case <-timer.C:
		case <-store.Abandoned():
		case request = <-k.requests:
			clear(k.lacking)
		}
		timer.Stop()
	}
}

// Complete copies the missing lines from the other voters now. It returns the unreachable
// voters that may have more, unless ctx ends first.
func (k *Maintainer) Complete(ctx context.Context) (missed []fleet.NodeID) {
	done := make(chan []fleet.NodeID, 1)
	select {
	case k.requests <- done:
	case <-ctx.Done():
	}
	select {
	case missed = <-done:
	case <-ctx.Done():
	}
	return missed
}

// room is the trail's share of the disk budget. It does not shrink with the free space: filling
// the disk must not erase the trail.
func (k *Maintainer) room() int64 { return k.host.Disk().Quarter() / 2 }

// expired reports whether a segment's first line is older than the retention. It uses the time
// of the log, so that one wrong clock cannot erase the trail.
func (k *Maintainer) expired(n uint64) bool {
	cutoff, began := time.Unix(0, k.host.Store().LastStamp()).Add(-k.retention), k.startTime(n)
	return began != "" && began < cutoff.UTC().Format(fleet.AuditTimeLayout)
}

// trim deletes the oldest segments once all their lines have expired, or to make room.
func (k *Maintainer) trim() error {
	segments, used := k.Segments(), k.Used()
	keep := 0
	for keep < len(segments)-1 && (used > k.room() || k.expired(segments[keep+1])) {
		used -= k.file(segments[keep]).size
		keep++
	}
	if keep > 0 {
		if err := k.StartAt(FirstLine(segments[keep])); err != nil {
			return err
		}
	}
	var oldestKept *string
	if k.Start() > 1 && len(segments) > 0 && k.Start() == FirstLine(segments[keep]) && used > k.room()/2 {
		if began := k.startTime(segments[keep]); began != "" && !k.expired(segments[keep]) {
			oldestKept = &began
		}
	}
	k.oldestKept.Store(oldestKept)
	return nil
}

// Warnings reports lines that are not written, damaged, or deleted early.
func (k *Maintainer) Warnings() []fleet.Warning {
	var all []fleet.Warning
	if err := k.Err(); err != nil {
		all = append(all, warning.AuditUnwritable.With(err))
	}
	if evidence, unrepaired := k.damage(); unrepaired > 0 {
		all = append(all, warning.AuditDamaged.With())
	} else if len(evidence) > 0 {
		all = append(all, warning.AuditRepaired.With())
	}
	if since := k.oldestKept.Load(); since != nil {
		all = append(all, warning.AuditBudget.With((*since)[:len(time.DateOnly)]))
	}
	return all
}

// Answer registers the RPC handlers for other voters.
func (k *Maintainer) Answer(s *rpc.Server) {
	rpc.MethodAuditLines.Handle(s, rpc.IgnorePeer(func(_ context.Context, req *rpc.AuditLinesRequest) (*rpc.AuditLinesResponse, error) {
		if !slices.Contains(k.Segments(), req.Segment) {
			return &rpc.AuditLinesResponse{Start: k.Start()}, nil
		}
		return &rpc.AuditLinesResponse{Lines: k.segment(req.Segment).text(), Start: k.Start()}, nil
	}))
	rpc.MethodNote.Handle(s, func(ctx context.Context, peer identity.Peer, req *rpc.NoteRequest) (*rpc.Empty, error) {
		return &rpc.Empty{}, k.Notes.propose(ctx, peer.Node, req.Notes)
	})
}
