// Package copies keeps what hosts bring to one voter on a second one too, before the
// result is acknowledged: the loss of one voter loses no output. When no other
// voter takes a copy, results do not wait for it: the copy is owed, which is a
// warning, and made when one does.
package copies

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/node/spec/warning"
	"fleet/node/system/blob"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Host is the host of the quorum that has the outputs.
type Host interface {
	ID() fleet.NodeID
	Name() string
	NameOf(node fleet.NodeID) string
	Voters() []fleet.NodeID
	OtherVoters() []fleet.NodeID
	TrustChanged() <-chan struct{}
	QuorumRPC() *rpc.Client
	Blobs() *blob.Store
	Store() *state.Store
	Now() time.Time
	Log(component string) *slog.Logger
}

const (
	// Patience with one voter. A host waits twice as long at most, whatever keeps
	// its copy: two voters may be silent.
	detailsPatience = 1500 * time.Millisecond // the host waits for voterTime
	blobPatience    = 10 * time.Second        // the host waits for blobTime
	owedPatience    = 5 * time.Minute         // no host waits

	copiesAtOnce = 16 // of details, and of blobs: half of what a voter takes (rpc.Methods)
	copiesRest   = 10 * time.Second
	maxOwed      = 16 << 10

	// sweepEvery is how often a voter asks the others whether they have what it
	// has: one of them may have been replaced. sweepFirst is after its start, or
	// after trust.json changed.
	sweepEvery = time.Hour
	sweepFirst = time.Minute
)

// Keeper is the part of a host that has outputs copied, and takes them.
type Keeper struct {
	host           Host
	details, blobs lane

	mu    sync.Mutex   // guards what follows
	first fleet.NodeID // took the last copy, and is asked first
	owed  map[fleet.Digest]bool
	why   error // why the other voters refused one that is owed; nil: they did not
}

// lane is what hosts wait in for copies of a kind.
type lane struct {
	patience time.Duration
	slots    chan struct{} // a token for each copy under way
	rest     atomic.Int64  // a voter was silent: until then no host waits for one
}

// New makes the part.
func New(host Host) *Keeper {
	return &Keeper{
		host: host, owed: map[fleet.Digest]bool{},
		details: lane{patience: detailsPatience, slots: make(chan struct{}, copiesAtOnce)},
		blobs:   lane{patience: blobPatience, slots: make(chan struct{}, copiesAtOnce)},
	}
}

// Answer takes what hosts bring with their results, and other voters' copies.
func (k *Keeper) Answer(s *rpc.Server) {
	rpc.MethodPutBlob.Handle(s, func(ctx context.Context, peer identity.Peer, head []byte, body io.Reader, _ io.Writer) error {
		d, err := k.take(head, body, rpc.MaxBlob)
		if err == nil && (peer.Node == k.host.ID() || !slices.Contains(k.host.Voters(), peer.Node)) { // another voter that brings it has it too
			k.CopyBlob(ctx, d)
		}
		return err
	})
	rpc.MethodCopyBlob.Handle(s, func(_ context.Context, _ identity.Peer, head []byte, body io.Reader, _ io.Writer) error {
		_, err := k.take(head, body, fleet.MaxBinary)
		return err
	})
	k.answerDetails(s)
	rpc.MethodMissingBlobs.Handle(s, func(_ context.Context, _ identity.Peer, req *rpc.MissingBlobs) (*rpc.MissingBlobs, error) {
		return &rpc.MissingBlobs{Digests: slices.DeleteFunc(req.Digests, k.host.Blobs().Has)}, nil
	})
}

// take stores what a host brings, if it is what the host says.
func (k *Keeper) take(head []byte, body io.Reader, limit int64) (fleet.Digest, error) {
	h, err := rpc.ParseBlobHead(head)
	if err == nil && h.Size > limit {
		err = fleet.Errorf(fleet.TooLarge, "%d bytes exceed the limit of %d", h.Size, limit)
	}
	if err != nil || k.host.Blobs().Has(h.Digest) {
		return h.Digest, err
	}
	if !k.host.Blobs().Fits(h.Size, h.Spare) { // known before others are given up for it
		return h.Digest, fleet.Errorf(fleet.TooLarge, "%s has no room for %d bytes", k.host.Name(), h.Size)
	}
	w, err := k.host.Blobs().Create(h.Size)
	if err != nil {
		return h.Digest, err
	}
	if _, err := io.Copy(w, io.LimitReader(body, h.Size+1)); err != nil {
		return h.Digest, errors.Join(err, w.Abort())
	}
	if got := w.Digest(); got != h.Digest {
		return h.Digest, errors.Join(fleet.Errorf(fleet.Invalid, "the blob is %s, not %s", got, h.Digest), w.Abort())
	}
	_, err = w.Commit()
	return h.Digest, err
}

// CopyBlob copies a blob that is here.
func (k *Keeper) CopyBlob(ctx context.Context, d fleet.Digest) {
	ctx, cancel := context.WithTimeout(ctx, 2*blobPatience)
	defer cancel()
	k.copy(ctx, &k.blobs, []fleet.Digest{d}, k.sender(rpc.BlobHead{Digest: d}))
}

func (k *Keeper) sender(head rpc.BlobHead) func(context.Context, fleet.NodeID) error {
	return func(ctx context.Context, voter fleet.NodeID) error {
		return Send(ctx, k.host.QuorumRPC(), k.host.Blobs(), voter, rpc.MethodCopyBlob, head)
	}
}

// Send brings a blob that is in a store to a voter.
func Send(ctx context.Context, as *rpc.Client, from *blob.Store, voter fleet.NodeID, method rpc.StreamOp[rpc.BlobHead], head rpc.BlobHead) (err error) {
	r, err := from.Get(head.Digest)
	if err != nil {
		return fmt.Errorf("read output: %w", err)
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	head.Size = r.Size()
	answer, err := method.Call(ctx, as, rpc.QuorumHost(voter), head, r)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, answer)
	return errors.Join(err, answer.Close())
}

// copy brings something to one other voter, or owes it. Only silence makes the
// next ones rest: a refusal takes no time, and a host that went away, or brought
// what has no room, must not cost others their copies.
func (k *Keeper) copy(ctx context.Context, l *lane, what []fleet.Digest, send func(ctx context.Context, voter fleet.NodeID) error) {
	select {
	case l.slots <- struct{}{}:
		defer func() { <-l.slots }()
	case <-ctx.Done():
		k.owe(what, nil)
		return
	}
	if k.host.Now().UnixNano() < l.rest.Load() {
		k.owe(what, nil)
		return
	}
	silent, err := k.second(ctx, l.patience, send)
	switch {
	case err == nil:
		return
	case silent:
		l.rest.Store(k.host.Now().Add(copiesRest).UnixNano())
	case ctx.Err() != nil:
		err = nil // the time was over, which says nothing about the voters
	}
	k.owe(what, err)
}

// second has one of the other voters take something; with none there is nothing
// to do. silent is that one used up the patience.
func (k *Keeper) second(ctx context.Context, patience time.Duration, send func(ctx context.Context, voter fleet.NodeID) error) (silent bool, err error) {
	order := k.host.OtherVoters()
	k.mu.Lock()
	rpc.AskFirst(order, k.first)
	k.mu.Unlock()
	var failures []error
	for _, voter := range order {
		trying, cancel := context.WithTimeout(ctx, patience)
		err := send(trying, voter)
		silent = silent || err != nil && trying.Err() != nil && ctx.Err() == nil
		cancel()
		if err == nil {
			k.mu.Lock()
			k.first = voter
			k.mu.Unlock()
			return false, nil
		}
		failures = append(failures, fmt.Errorf("%s: %w", k.host.NameOf(voter), err))
	}
	return silent, errors.Join(failures...)
}

// owe notes what is on this voter alone, and why if the others refused it.
func (k *Keeper) owe(what []fleet.Digest, why error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if why != nil {
		if k.why == nil {
			k.host.Log("copies").Warn("output is on this voter alone: no other takes a copy", "err", why)
		}
		k.why = why
	}
	for _, d := range what {
		if len(k.owed) < maxOwed { // sweep finds the others
			k.owed[d] = true
		}
	}
}

// Run makes the copies that are owed, and those that a voter had that votes no
// more.
func (k *Keeper) Run(ctx context.Context) error {
	ticker := time.NewTicker(copiesRest)
	defer ticker.Stop()
	sweep := k.host.Now().Add(sweepFirst)
	changed := k.host.TrustChanged()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
			changed = k.host.TrustChanged()
			sweep = k.host.Now().Add(sweepFirst)
		case <-ticker.C:
			k.pay(ctx)
			if k.host.Store().Features() >= entry.PackLevel {
				if err := k.host.Blobs().Pack(); err != nil {
					k.host.Log("copies").Warn("small outputs not packed", "err", err)
				}
			}
			if now := k.host.Now(); !now.Before(sweep) {
				if err := k.sweep(ctx); err != nil {
					k.host.Log("copies").Debug("outputs not compared with the other voters", "err", err)
				}
				sweep = now.Add(sweepEvery)
			}
		}
	}
}

// pay makes the copies that are owed, until one is not taken.
func (k *Keeper) pay(ctx context.Context) {
	k.mu.Lock()
	owed := slices.Collect(maps.Keys(k.owed))
	k.mu.Unlock()
	for _, d := range owed {
		if k.host.Blobs().Has(d) {
			_, err := k.second(ctx, owedPatience, k.sender(rpc.BlobHead{Digest: d}))
			if err != nil {
				k.owe(nil, err)
				return
			}
		}
		k.mu.Lock()
		delete(k.owed, d)
		k.mu.Unlock()
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.why = nil
}

// sweep copies what no other voter has. It takes nobody's room: voters that are
// full give up their oldest outputs, and must not bring them back to each other.
// A voter that does not answer may have everything, so it ends the sweep.
func (k *Keeper) sweep(ctx context.Context) error {
	others := k.host.OtherVoters()
	if len(others) == 0 || !slices.Contains(k.host.Voters(), k.host.ID()) {
		return nil
	}
	room := int64(math.MaxInt64) // nobody has it for a blob of this size
	for some := range slices.Chunk(k.host.Blobs().List(), rpc.MaxAskedBlobs) {
		ask := &rpc.MissingBlobs{}
		for _, ref := range some {
			ask.Digests = append(ask.Digests, ref.Digest)
		}
		for _, voter := range others {
			answer, err := rpc.MethodMissingBlobs.Call(ctx, k.host.QuorumRPC(), rpc.QuorumHost(voter), ask)
			if err != nil {
				return fmt.Errorf("%s: %w", voter, err)
			}
			ask = answer
		}
		for _, ref := range some {
			if ref.Size >= room || !slices.Contains(ask.Digests, ref.Digest) || !k.host.Blobs().Has(ref.Digest) {
				continue
			}
			_, err := k.second(ctx, owedPatience+fleet.BinaryTime(ref.Size), k.sender(rpc.BlobHead{Digest: ref.Digest, Spare: true}))
			switch {
			case err == nil, !k.host.Blobs().Has(ref.Digest): // it was given up meanwhile, or found damaged
			case fleet.KindOf(err) == fleet.TooLarge:
				room = ref.Size
			default:
				return err
			}
		}
	}
	return nil
}

// Warnings says that outputs would be lost with this voter.
func (k *Keeper) Warnings() []fleet.Warning {
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.owed) == 0 || k.why == nil {
		return nil
	}
	return []fleet.Warning{warning.OutputOnOneVoter.With(len(k.owed), k.why)}
}
