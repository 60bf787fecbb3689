package outputcopy

import (
	"context"
	"slices"

	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// retryPending sends the pending copies, stopping at the first failure.
func (k *Replicator) retryPending(ctx context.Context) {
	err := k.retryDetails(ctx)
	if err == nil {
		err = k.retryBlobs(ctx)
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	k.setLastErrLocked(err)
}

// retryDetails sends the pending details in batches. One timeout during a large command leaves
// thousands of them.
func (k *Replicator) retryDetails(ctx context.Context) error {
	for digests := range slices.Chunk(k.pendingIn(&k.details), fleet.ShardSize) {
		details, err := k.readDetails(digests)
		if err != nil {
			return err
		}
		for _, batch := range detailBatches(details) {
			if _, err := k.sendToAny(ctx, retryTimeout, k.detailsSender(batch)); err != nil {
				return err
			}
		}
		k.removePending(digests...)
	}
	return nil
}

// readDetails returns those of the details that this voter still has.
func (k *Replicator) readDetails(digests []fleet.Digest) (details [][]byte, _ error) {
	for _, d := range digests {
		detail, err := k.host.Blobs().Bytes(d, runcmd.MaxDetail)
		if err != nil && !k.host.Blobs().Has(d) {
			continue // it was evicted or found corrupt, so there is nothing left to copy
		}
		if err != nil {
			return nil, err
		}
		details = append(details, detail)
	}
	return details, nil
}

func (k *Replicator) retryBlobs(ctx context.Context) error {
	for _, d := range k.pendingIn(&k.blobs) {
		if k.host.Blobs().Has(d) { // otherwise it was evicted, and there is nothing left to copy
			if _, err := k.sendToAny(ctx, retryTimeout, k.sender(rpc.BlobHead{Digest: d})); err != nil {
				return err
			}
		}
		k.removePending(d)
	}
	return nil
}

// pendingIn returns the pending copies of one lane.
func (k *Replicator) pendingIn(l *lane) (digests []fleet.Digest) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for d, owner := range k.pending {
		if owner == l {
			digests = append(digests, d)
		}
	}
	return digests
}

func (k *Replicator) removePending(digests ...fleet.Digest) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, d := range digests {
		delete(k.pending, d)
	}
}
