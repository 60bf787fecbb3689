package outputcopy

import (
	"context"
	"slices"

	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// retryPending sends the pending copies, stopping at the first failure.
func (r *Replicator) retryPending(ctx context.Context) {
	err := r.retryDetails(ctx)
	if err == nil {
		err = r.retryBlobs(ctx)
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	r.setLastErrLocked(err)
}

// retryDetails sends the pending details in batches. One timeout during a large command leaves
// thousands of them.
func (r *Replicator) retryDetails(ctx context.Context) error {
	for digests := range slices.Chunk(r.pendingIn(&r.details), fleet.ShardSize) {
		details, err := r.readDetails(digests)
		if err != nil {
			return err
		}
		for _, batch := range detailBatches(details) {
			if _, err := r.sendToAny(ctx, retryTimeout, r.detailsSender(batch)); err != nil {
				return err
			}
		}
		r.removePending(digests...)
	}
	return nil
}

// readDetails returns those of the details that this voter still has.
func (r *Replicator) readDetails(digests []fleet.Digest) (details [][]byte, _ error) {
	for _, d := range digests {
		detail, err := r.host.Blobs().Bytes(d, runcmd.MaxDetail)
		if err != nil && !r.host.Blobs().Has(d) {
			continue // it was evicted or found corrupt, so there is nothing left to copy
		}
		if err != nil {
			return nil, err
		}
		details = append(details, detail)
	}
	return details, nil
}

func (r *Replicator) retryBlobs(ctx context.Context) error {
	for _, d := range r.pendingIn(&r.blobs) {
		if r.host.Blobs().Has(d) { // otherwise it was evicted, and there is nothing left to copy
			if _, err := r.sendToAny(ctx, retryTimeout, r.sender(rpc.BlobHead{Digest: d})); err != nil {
				return err
			}
		}
		r.removePending(d)
	}
	return nil
}

// pendingIn returns the pending copies of one lane.
func (r *Replicator) pendingIn(l *lane) (digests []fleet.Digest) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for d, owner := range r.pending {
		if owner == l {
			digests = append(digests, d)
		}
	}
	return digests
}

func (r *Replicator) removePending(digests ...fleet.Digest) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, d := range digests {
		delete(r.pending, d)
	}
}
