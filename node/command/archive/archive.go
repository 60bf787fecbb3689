// Package archive moves the invocation rows of finished commands out of the replicated state
// into history blobs, which every quorum member stores, and removes commands that finished
// long ago. Before the leader proposes a Seal entry, it and at least one other voter (if there
// is one) each build the blob from their own rows. Histories have a separate blob store, so
// command output never evicts them; the replicated state limits their total size.
//
// An invocation row is the result of a command on one host. Seal is the log entry that replaces a
// command's rows with the digest of their history blob.
package archive

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/system/blob"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Host is the quorum member that the Archivist runs on.
type Host interface {
	OtherVoters() []fleet.NodeID
	QuorumRPC() *rpc.Client
	Histories() *blob.Store
	FetchHistory(ctx context.Context, c *fleet.Command) error // fetches from another voter
	ForgetHistory()                                           // drops histories cached in memory
	FSM() *raftfsm.FSM
	Read(ctx context.Context) (*state.Store, error) // waits until the state is current
	Propose(ctx context.Context, body entry.Body) (raftfsm.Answer, error)
	Stamp() time.Time
	Now() time.Time
	Log(component string) *slog.Logger
}

const (
	// Every is the interval between archive maintenance passes.
	Every = time.Minute

	catchUpRetry = 2 * time.Second // replaces Every while this voter is behind or cut off

	sealTime = 30 * time.Second // timeout for archiving one command

	// Room is the capacity of the history store. It is effectively unlimited; entry.KeptHistory is
	// the real limit.
	Room = 1 << 50

	// orphanGrace is how long to keep a history that no command references, because its Seal entry
	// may not be committed yet.
	orphanGrace = time.Hour
	// fetchRetry is the delay before retrying a failed history fetch.
	fetchRetry = 10 * time.Minute
)

// Archivist maintains a quorum member's archive of finished commands.
type Archivist struct{ host Host }

// New returns an Archivist for host.
func New(host Host) *Archivist { return &Archivist{host} }

// Lead archives finished commands and removes old ones while this host is the leader.
func (a *Archivist) Lead(ctx context.Context) {
	var wg sync.WaitGroup
	wg.Go(func() { a.archiveLoop(ctx) })
	wg.Go(func() { a.pruneLoop(ctx) })
	wg.Wait()
}

// archiveLoop periodically moves the rows of finished commands from the state to the archive.
func (a *Archivist) archiveLoop(ctx context.Context) {
	tooLarge := map[fleet.CommandID]bool{} // commands too large to archive
	for sleep.For(ctx, Every) {
		store := a.host.FSM().Store().Snapshot()
		newestFirst := store.AllCommands()
		for _, c := range slices.Backward(newestFirst) {
			if tooLarge[c.ID] || !a.isReadyToArchive(store, c) {
				continue
			}

			err := a.archiveCommand(ctx, store, c)
			if fleet.KindOf(err) == fleet.TooLarge {
				tooLarge[c.ID] = true
				continue
			}
			if err != nil {
				a.host.Log("archive").Debug("failed to archive finished command", "command", c.ID, "err", err)
				break
			}
		}
	}
}

// isReadyToArchive reports whether a command has rows in the state that are ready to be archived.
func (a *Archivist) isReadyToArchive(store *state.Store, c *fleet.Command) bool {
	hasRows := c.History == nil && len(c.Targets) > 0
	if c.Open() || !hasRows {
		return false
	}

	// A window or runbook reads the rows of its commands until its run has ended.
	old := a.host.Stamp().UnixNano() >= c.Ended+int64(entry.SealedAfter)
	return old && !store.Running(c.Execution)
}

func (a *Archivist) archiveCommand(ctx context.Context, store *state.Store, c *fleet.Command) error {
	ctx, cancel := context.WithTimeout(ctx, sealTime)
	defer cancel()

	digest, err := a.makeHistory(store, c)
	if err != nil {
		return err
	}

	// The Seal entry deletes the rows, so a second voter must have the history first.
	if err := a.replicateHistory(ctx, c.ID, digest); err != nil {
		return err
	}

	seal := &entry.Seal{Stamp: a.host.Stamp().UnixNano(), Command: c.ID, Attempt: c.Attempt, Digest: digest}
	answer, err := a.host.Propose(ctx, seal)
	if err != nil {
		return err
	}
	return answer.Err
}

// replicateHistory asks all other voters to build a history. It succeeds if at least one does, or
// if there are none.
func (a *Archivist) replicateHistory(ctx context.Context, id fleet.CommandID, digest fleet.Digest) error {
	others := a.host.OtherVoters()
	failures := make([]error, len(others))
	var asked sync.WaitGroup
	for i, voter := range others {
		asked.Go(func() {
			req := &rpc.MakeHistoryRequest{Command: id, Digest: digest}
			_, failures[i] = rpc.MethodMakeHistory.Call(ctx, a.host.QuorumRPC(), rpc.QuorumHost(voter), req)
		})
	}
	asked.Wait()

	anyStored := slices.Contains(failures, nil)
	if anyStored || len(others) == 0 {
		return nil
	}
	return fleet.Errorf(fleet.Unavailable, "no other voter stored the command history: %w", failures[0])
}

// makeHistory encodes a command's rows from store and saves them as a history blob.
func (a *Archivist) makeHistory(store *state.Store, c *fleet.Command) (fleet.Digest, error) {
	b := entry.EncodeHistory(c, store.Invocations(c.ID))
	if len(b) > entry.MaxHistory {
		return fleet.Digest{}, fleet.Errorf(fleet.TooLarge, "command history is too large (%d bytes)", len(b))
	}
	ref, err := a.host.Histories().Put(b)
	return ref.Digest, err
}

// Answer registers the archive's RPC handler.
func (a *Archivist) Answer(s *rpc.Server) { rpc.MethodMakeHistory.Handle(s, a.makeHistoryHere) }

// makeHistoryHere builds a history blob for a leader that is about to archive the command.
func (a *Archivist) makeHistoryHere(_ context.Context, _ identity.Peer, req *rpc.MakeHistoryRequest) (*rpc.Empty, error) {
	if a.host.Histories().Has(req.Digest) {
		return &rpc.Empty{}, nil
	}

	store := a.host.FSM().Store().Snapshot()
	c, err := store.FindCommand(req.Command)
	if err != nil {
		return nil, err
	}
	if c.Open() || c.History != nil {
		return nil, fleet.Errorf(fleet.Conflict, "command %s is still running or already archived on this voter", c.ID)
	}

	digest, err := a.makeHistory(store, c)
	if err != nil {
		return &rpc.Empty{}, err
	}
	if digest != req.Digest {
		return &rpc.Empty{}, fleet.Errorf(fleet.Conflict,
			"history of command %s has digest %s on this voter, expected %s", c.ID, digest, req.Digest)
	}
	return &rpc.Empty{}, nil
}

// Run keeps the history store in sync with the state: it fetches missing histories and removes
// unreferenced ones. It skips a pass while this voter's state may be stale, and then retries sooner,
// so that a voter that was offline catches up quickly.
func (a *Archivist) Run(ctx context.Context) error {
	syncer := &historySyncer{
		a:        a,
		before:   a.host.FSM().Store().Snapshot(),
		orphaned: map[fleet.Digest]time.Time{},
		missing:  map[fleet.Digest]time.Time{},
	}

	for {
		pause := catchUpRetry
		reading, cancel := context.WithTimeout(ctx, sealTime)
		_, err := a.host.Read(reading)
		cancel()
		if err == nil {
			syncer.syncOnce(ctx)
			a.host.ForgetHistory()
			pause = Every
		}

		if !sleep.For(ctx, pause) {
			return nil
		}
	}
}

// A historySyncer holds what Run remembers between passes.
type historySyncer struct {
	a        *Archivist
	before   *state.Store               // snapshot from the previous pass; may still have the rows of commands archived since
	orphaned map[fleet.Digest]time.Time // when each history was first seen unreferenced
	missing  map[fleet.Digest]time.Time // time of the last failed fetch
}

// syncOnce obtains the histories that this voter lacks, and removes those that are no longer needed.
func (s *historySyncer) syncOnce(ctx context.Context) {
	store := s.a.host.FSM().Store().Snapshot()
	now := s.a.host.Now()

	referenced := map[fleet.Digest]bool{}
	for _, c := range store.AllCommands() {
		if c.History == nil {
			continue
		}
		d := c.History.Digest
		referenced[d] = true
		if s.a.host.Histories().Has(d) || now.Sub(s.missing[d]) < fetchRetry {
			continue
		}
		if err := s.rebuildOrFetch(ctx, c); err != nil {
			if ctx.Err() != nil {
				return
			}
			s.missing[d] = now
			s.a.host.Log("archive").Warn("failed to fetch archived command results", "command", c.ID, "err", err)
			continue
		}
		delete(s.missing, d)
	}

	s.before = store
	s.removeOrphans(referenced, now)
}

// removeOrphans removes the histories that have been unreferenced for orphanGrace.
func (s *historySyncer) removeOrphans(referenced map[fleet.Digest]bool, now time.Time) {
	for _, ref := range s.a.host.Histories().List() {
		since, known := s.orphaned[ref.Digest]
		switch {
		case referenced[ref.Digest]:
			delete(s.orphaned, ref.Digest)
		case !known:
			s.orphaned[ref.Digest] = now
		case now.Sub(since) >= orphanGrace:
			if err := s.a.host.Histories().Remove(ref.Digest); err != nil {
				s.a.host.Log("archive").Warn("failed to remove archived results of a deleted command", "err", err)
				continue
			}
			delete(s.orphaned, ref.Digest)
		}
	}
}

// rebuildOrFetch rebuilds a missing history from the previous snapshot, or fetches it from another voter.
func (s *historySyncer) rebuildOrFetch(ctx context.Context, c *fleet.Command) error {
	earlier := s.before.Command(c.ID)
	hasFinalRows := earlier != nil && !earlier.Open() && earlier.History == nil
	if hasFinalRows {
		if d, err := s.a.makeHistory(s.before, earlier); err == nil && d == c.History.Digest {
			return nil
		}
	}

	ctx, cancel := context.WithTimeout(ctx, sealTime)
	defer cancel()
	return s.a.host.FetchHistory(ctx, c)
}
