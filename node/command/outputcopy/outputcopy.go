// Package outputcopy replicates output that a host uploads to one voter to a second voter before
// the result is acknowledged, so losing one voter loses no output. If no other voter accepts
// the copy, the result does not wait: the copy stays pending, raises a warning, and is
// retried.
//
// There are two kinds of data. Details are a host's small report on the steps of a command, and
// include short output. Longer output is uploaded as a blob. Both are stored by their digest.
package outputcopy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/node/spec/warning"
	"fleet/node/system/blob"
)

// Host is the quorum member that stores the output.
type Host interface {
	ID() fleet.NodeID
	Name() string
	NameOf(node fleet.NodeID) string
	Voters() []fleet.NodeID
	OtherVoters() []fleet.NodeID
	TrustChanged() <-chan struct{}
	QuorumRPC() *rpc.Client
	Blobs() *blob.Store
	Now() time.Time
	Log(component string) *slog.Logger
}

const (
	// Timeouts for copying to one voter. The uploading host waits at most twice as long, which
	// allows for two unreachable voters. That must fit within its own timeouts (voterTime and blobTime).
	detailsTimeout = 1500 * time.Millisecond
	blobTimeout    = 10 * time.Second
	retryTimeout   = 5 * time.Minute // for background retries, when no host is waiting

	maxConcurrentCopies = 16 // for details and for blobs separately; half of a voter's limit (rpc.Methods)
	copyBackoff         = 10 * time.Second
	maxPending          = 16 << 10

	// sweepEvery is how often a voter checks that another voter has each of its blobs, since a
	// voter may have been replaced. sweepFirst is the delay before the first check after startup
	// or a change to trust.json.
	sweepEvery = time.Hour
	sweepFirst = time.Minute
)

// Replicator copies command output to other voters and accepts their copies.
type Replicator struct {
	host           Host
	details, blobs lane

	mu      sync.Mutex   // guards the fields below
	first   fleet.NodeID // voter that accepted the last copy; tried first
	pending map[fleet.Digest]*lane
	lastErr error // why the other voters rejected a pending copy, or nil
}

// lane limits the concurrent copies of one kind (details or blobs).
type lane struct {
	timeout      time.Duration
	slots        chan struct{} // semaphore for copies in progress
	backoffUntil atomic.Int64  // Unix nanoseconds; after a voter times out, copies are deferred until then
}

// New returns a Replicator for host.
func New(host Host) *Replicator {
	return &Replicator{
		host:    host,
		pending: map[fleet.Digest]*lane{},
		details: lane{timeout: detailsTimeout, slots: make(chan struct{}, maxConcurrentCopies)},
		blobs:   lane{timeout: blobTimeout, slots: make(chan struct{}, maxConcurrentCopies)},
	}
}

// Answer registers the RPC handlers for output uploaded by hosts and for copies from other voters.
func (r *Replicator) Answer(s *rpc.Server) {
	rpc.MethodPutBlob.Handle(s, func(ctx context.Context, peer identity.Peer, head []byte, body io.Reader, _ io.Writer) error {
		d, err := r.receive(head, body, rpc.MaxBlob)
		if err != nil {
			return err
		}

		// A blob uploaded by another voter already has two copies.
		fromOtherVoter := peer.Node != r.host.ID() && slices.Contains(r.host.Voters(), peer.Node)
		if !fromOtherVoter {
			r.CopyBlob(ctx, d)
		}
		return nil
	})
	rpc.MethodCopyBlob.Handle(s, func(_ context.Context, _ identity.Peer, head []byte, body io.Reader, _ io.Writer) error {
		_, err := r.receive(head, body, fleet.MaxBinary)
		return err
	})
	r.registerDetailHandlers(s)
	rpc.MethodMissingBlobs.Handle(s, func(_ context.Context, _ identity.Peer, req *rpc.MissingBlobs) (*rpc.MissingBlobs, error) {
		return &rpc.MissingBlobs{Digests: slices.DeleteFunc(req.Digests, r.host.Blobs().Has)}, nil
	})
}

// receive stores an uploaded blob after verifying its size and digest.
func (r *Replicator) receive(head []byte, body io.Reader, limit int64) (fleet.Digest, error) {
	h, err := rpc.ParseBlobHead(head)
	if err != nil {
		return h.Digest, err
	}
	if h.Size > limit {
		return h.Digest, fleet.Errorf(fleet.TooLarge, "%d bytes exceed the limit of %d", h.Size, limit)
	}
	if r.host.Blobs().Has(h.Digest) {
		return h.Digest, nil
	}
	if !r.host.Blobs().Fits(h.Size, h.Spare) { // check before evicting other blobs to make room
		return h.Digest, fleet.Errorf(fleet.TooLarge, "%s does not have space to store %d bytes", r.host.Name(), h.Size)
	}

	w, err := r.host.Blobs().Create(h.Size)
	if err != nil {
		return h.Digest, err
	}
	if _, err := io.Copy(w, io.LimitReader(body, h.Size+1)); err != nil { // one more, so that a longer body fails
		return h.Digest, errors.Join(err, w.Abort())
	}
	if got := w.Digest(); got != h.Digest {
		return h.Digest, errors.Join(fleet.Errorf(fleet.Invalid, "blob has digest %s, expected %s", got, h.Digest), w.Abort())
	}
	_, err = w.Commit()
	return h.Digest, err
}

// CopyBlob copies a locally stored blob to a second voter.
func (r *Replicator) CopyBlob(ctx context.Context, d fleet.Digest) {
	ctx, cancel := context.WithTimeout(ctx, 2*blobTimeout)
	defer cancel()
	r.copy(ctx, &r.blobs, []fleet.Digest{d}, r.sender(rpc.BlobHead{Digest: d}))
}

// sendFunc sends a copy to one voter.
type sendFunc func(ctx context.Context, voter fleet.NodeID) error

func (r *Replicator) sender(head rpc.BlobHead) sendFunc {
	return func(ctx context.Context, voter fleet.NodeID) error {
		return Send(ctx, r.host.QuorumRPC(), r.host.Blobs(), voter, rpc.MethodCopyBlob, head)
	}
}

// Send uploads a blob from a store to a voter.
func Send(
	ctx context.Context, as *rpc.Client, from *blob.Store, voter fleet.NodeID,
	method rpc.StreamOp[rpc.BlobHead], head rpc.BlobHead,
) (err error) {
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

// copy sends data to one other voter, or marks the copy as pending.
//
// An unresponsive voter would make every upload wait for the timeout. So after a timeout, the
// lane's copies become pending without an attempt for copyBackoff. Other failures do not have that
// effect: a rejection is fast, and a host that disconnects or uploads an oversized blob must not
// delay other hosts' copies.
func (r *Replicator) copy(ctx context.Context, l *lane, digests []fleet.Digest, send sendFunc) {
	select {
	case l.slots <- struct{}{}:
		defer func() { <-l.slots }()
	case <-ctx.Done():
		r.addPending(l, digests, nil)
		return
	}
	if r.host.Now().UnixNano() < l.backoffUntil.Load() {
		r.addPending(l, digests, nil)
		return
	}

	timedOut, err := r.sendToAny(ctx, l.timeout, send)
	switch {
	case err == nil:
		return
	case timedOut:
		l.backoffUntil.Store(r.host.Now().Add(copyBackoff).UnixNano())
	case ctx.Err() != nil:
		err = nil // the caller's context ended, which is not the voters' fault
	}
	r.addPending(l, digests, err)
}

// sendToAny tries the other voters until one accepts the copy. It succeeds if there are no
// other voters. timedOut reports whether an attempt hit the timeout.
func (r *Replicator) sendToAny(ctx context.Context, timeout time.Duration, send sendFunc) (timedOut bool, err error) {
	order := r.host.OtherVoters()
	r.mu.Lock()
	rpc.AskFirst(order, r.first)
	r.mu.Unlock()

	var failures []error
	for _, voter := range order {
		attemptCtx, cancel := context.WithTimeout(ctx, timeout)
		err := send(attemptCtx, voter)
		attemptExpired := attemptCtx.Err() != nil && ctx.Err() == nil
		cancel()
		if err == nil {
			r.mu.Lock()
			r.first = voter
			r.mu.Unlock()
			return false, nil
		}

		timedOut = timedOut || attemptExpired
		failures = append(failures, fmt.Errorf("%s: %w", r.host.NameOf(voter), err))
	}
	return timedOut, errors.Join(failures...)
}

// addPending records blobs that only this voter has, and the error if the other voters rejected them.
func (r *Replicator) addPending(l *lane, digests []fleet.Digest, cause error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if cause != nil {
		r.setLastErrLocked(cause)
	}
	for _, d := range digests {
		if len(r.pending) < maxPending { // copyUnreplicated finds any beyond the limit
			r.pending[d] = l
		}
	}
}

// setLastErrLocked sets or clears lastErr, and logs the first error of a series.
func (r *Replicator) setLastErrLocked(err error) {
	if err != nil && r.lastErr == nil {
		r.host.Log("copies").Warn("output is stored only on this voter: no other voter accepted a copy", "err", err)
	}
	r.lastErr = err
}

// Warnings reports output that is stored only on this voter.
func (r *Replicator) Warnings() []fleet.Warning {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.pending) == 0 || r.lastErr == nil {
		return nil
	}
	return []fleet.Warning{warning.OutputOnOneVoter.With(len(r.pending), r.lastErr)}
}
