// Package archive moves the rows of ended commands out of the state, into blobs that
// every host of the quorum has, and removes commands that ended long ago. The leader
// has as many voters as is due make the blob, each from its own rows, before it
// proposes the seal. They have a store of their own, where no output takes their
// room: how much there is bounds the state.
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

// Host is the host of the quorum whose archive it is.
type Host interface {
	OtherVoters() []fleet.NodeID
	QuorumRPC() *rpc.Client
	Histories() *blob.Store
	FetchHistory(ctx context.Context, c *fleet.Command) error // from another voter
	ForgetHistory()                                           // what is kept in memory of histories
	FSM() *raftfsm.FSM
	Propose(ctx context.Context, body entry.Body) (raftfsm.Answer, error)
	Stamp() time.Time
	Now() time.Time
	Log(component string) *slog.Logger
}

const (
	// Every is how often a voter looks after its archive.
	Every = time.Minute

	sealTime = 30 * time.Second // for one command

	// Room is that of the store of histories. It is no bound: entry.KeptHistory is.
	Room = 1 << 50

	// unnamedFor is how long a history stays that no command has: its seal may be
	// on the way into the log.
	unnamedFor = time.Hour
	// fetchAgain is when a history that nobody had is asked for again.
	fetchAgain = 10 * time.Minute
)

// Archivist is the part of a host that keeps its archive.
type Archivist struct{ host Host }

// New makes the part.
func New(host Host) *Archivist { return &Archivist{host} }

// Lead has rows sealed and commands removed while this host leads.
func (a *Archivist) Lead(ctx context.Context) {
	var wg sync.WaitGroup
	wg.Go(func() { a.seal(ctx) })
	wg.Go(func() { a.retire(ctx) })
	wg.Wait()
}

// seal takes the rows of ended commands out of the state while this host leads.
func (a *Archivist) seal(ctx context.Context) {
	kept := map[fleet.CommandID]bool{} // those that are too large
	for sleep.For(ctx, Every) {
		store := a.host.FSM().Store().Snapshot()
		if store.Features() < entry.KindSeal.Level() {
			continue
		}
		for _, c := range slices.Backward(store.Commands(0, "")) {
			old := a.host.Stamp().UnixNano() >= c.Ended+int64(entry.SealedAfter)
			if c.Open() || !old || c.History != nil || len(c.Targets) == 0 || kept[c.ID] || store.Running(c.Execution) {
				continue
			}
			err := a.sealCommand(ctx, store, c)
			if fleet.KindOf(err) == fleet.TooLarge {
				kept[c.ID] = true
				continue
			}
			if err != nil {
				a.host.Log("archive").Debug("rows of an ended command not sealed", "command", c.ID, "err", err)
				break
			}
		}
	}
}

func (a *Archivist) sealCommand(ctx context.Context, store *state.Store, c *fleet.Command) error {
	ctx, cancel := context.WithTimeout(ctx, sealTime)
	defer cancel()
	digest, err := a.makeHistory(store, c)
	if err != nil {
		return err
	}
	others := a.host.OtherVoters()
	failures := make([]error, len(others))
	var asked sync.WaitGroup
	for i, voter := range others {
		asked.Go(func() {
			_, failures[i] = rpc.MethodMakeHistory.Call(ctx, a.host.QuorumRPC(), rpc.QuorumHost(voter), &rpc.MakeHistoryRequest{Command: c.ID, Digest: digest})
		})
	}
	asked.Wait()
	failures = slices.DeleteFunc(failures, func(err error) bool { return err == nil })
	if len(others) > 0 && len(failures) == len(others) {
		return fleet.Errorf(fleet.Unavailable, "no other voter made it: %w", failures[0])
	}
	answer, err := a.host.Propose(ctx, &entry.Seal{Stamp: a.host.Stamp().UnixNano(), Command: c.ID, Attempt: c.Attempt, Digest: digest})
	if err != nil {
		return err
	}
	return answer.Err
}

// makeHistory stores the history of a command whose rows are in a state.
func (a *Archivist) makeHistory(store *state.Store, c *fleet.Command) (fleet.Digest, error) {
	b := entry.EncodeHistory(c, store.Invocations(c.ID))
	if len(b) > entry.MaxHistory {
		return fleet.Digest{}, fleet.Errorf(fleet.TooLarge, "a history of %d bytes", len(b))
	}
	ref, err := a.host.Histories().Put(b)
	return ref.Digest, err
}

// Answer serves leaders.
func (a *Archivist) Answer(s *rpc.Server) { rpc.MethodMakeHistory.Handle(s, a.makeHistoryHere) }

// makeHistoryHere answers a leader that wants to seal a command.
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
		return nil, fleet.Errorf(fleet.Conflict, "the rows of command %s are not those of an ended command here", c.ID)
	}
	digest, err := a.makeHistory(store, c)
	if err == nil && digest != req.Digest {
		err = fleet.Errorf(fleet.Conflict, "the history of command %s is %s here, not %s", c.ID, digest, req.Digest)
	}
	return &rpc.Empty{}, err
}

// Run has every history here that the state names, and no other.
func (a *Archivist) Run(ctx context.Context) error {
	k := &historian{a: a, before: a.host.FSM().Store().Snapshot(), unnamed: map[fleet.Digest]time.Time{}, missing: map[fleet.Digest]time.Time{}}
	for {
		k.round(ctx)
		a.host.ForgetHistory()
		if !sleep.For(ctx, Every) {
			return nil
		}
	}
}

type historian struct {
	a       *Archivist
	before  *state.Store               // of the round before: it may have the rows of what was sealed since
	unnamed map[fleet.Digest]time.Time // since when
	missing map[fleet.Digest]time.Time // when nobody had it
}

func (k *historian) round(ctx context.Context) {
	store, now := k.a.host.FSM().Store().Snapshot(), k.a.host.Now()
	named := map[fleet.Digest]bool{}
	for _, c := range store.Commands(0, "") {
		if c.History == nil {
			continue
		}
		d := c.History.Digest
		named[d] = true
		if k.a.host.Histories().Has(d) || now.Sub(k.missing[d]) < fetchAgain {
			continue
		}
		if err := k.recover(ctx, c); err != nil {
			if ctx.Err() != nil {
				return
			}
			k.missing[d] = now
			k.a.host.Log("archive").Warn("sealed rows of a command are not on this host", "command", c.ID, "err", err)
			continue
		}
		delete(k.missing, d)
	}
	k.before = store
	for _, ref := range k.a.host.Histories().List() {
		since, known := k.unnamed[ref.Digest]
		switch {
		case named[ref.Digest]:
			delete(k.unnamed, ref.Digest)
		case !known:
			k.unnamed[ref.Digest] = now
		case now.Sub(since) >= unnamedFor:
			if err := k.a.host.Histories().Remove(ref.Digest); err != nil {
				k.a.host.Log("archive").Warn("rows of a command that is gone not removed", "err", err)
				continue
			}
			delete(k.unnamed, ref.Digest)
		}
	}
}

// recover makes a history that is not here of the rows that were, or fetches it.
func (k *historian) recover(ctx context.Context, c *fleet.Command) error {
	if known := k.before.Command(c.ID); known != nil && !known.Open() && known.History == nil {
		if d, err := k.a.makeHistory(k.before, known); err == nil && d == c.History.Digest {
			return nil
		}
	}
	ctx, cancel := context.WithTimeout(ctx, sealTime)
	defer cancel()
	return k.a.host.FetchHistory(ctx, c)
}
