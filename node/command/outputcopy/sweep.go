package outputcopy

// This file has a voter's background work on stored output. Each blob should be on two voters, but a
// copy can fail, and a voter can be replaced. A periodic sweep therefore asks the other voters which
// blobs they lack, and copies those that none of them has.

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/system/blob"
)

// Run retries pending copies and replaces copies that were held by former voters.
func (r *Replicator) Run(ctx context.Context) error {
	ticker := time.NewTicker(copyBackoff)
	defer ticker.Stop()

	nextSweep := r.host.Now().Add(sweepFirst)
	changed := r.host.TrustChanged()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
			changed = r.host.TrustChanged()
			nextSweep = r.host.Now().Add(sweepFirst)
		case <-ticker.C:
			r.retryPending(ctx)
			r.packSmallBlobs()
			if now := r.host.Now(); !now.Before(nextSweep) {
				if err := r.copyUnreplicated(ctx); err != nil {
					r.host.Log("copies").Debug("failed to compare stored output with other voters", "err", err)
				}
				nextSweep = now.Add(sweepEvery)
			}
		}
	}
}

// packSmallBlobs combines small blobs into larger files.
func (r *Replicator) packSmallBlobs() {
	if err := r.host.Blobs().Pack(); err != nil {
		r.host.Log("copies").Warn("failed to pack small outputs", "err", err)
	}
}

// copyUnreplicated copies blobs that no other voter has. It uses only spare capacity: full voters evict
// their oldest output and must not keep copying it back to each other. An unreachable voter
// aborts the sweep, because it may have every blob.
func (r *Replicator) copyUnreplicated(ctx context.Context) error {
	others := r.host.OtherVoters()
	if len(others) == 0 || !slices.Contains(r.host.Voters(), r.host.ID()) {
		return nil
	}

	tooLarge := int64(math.MaxInt64) // smallest blob size that no voter had space for
	for batch := range slices.Chunk(r.host.Blobs().List(), rpc.MaxAskedBlobs) {
		missing, err := r.missingOnAll(ctx, others, batch)
		if err != nil {
			return err
		}

		for _, ref := range batch {
			if ref.Size >= tooLarge || !slices.Contains(missing, ref.Digest) {
				continue
			}
			if !r.host.Blobs().Has(ref.Digest) {
				continue // evicted since it was listed
			}

			timeout := retryTimeout + fleet.BinaryTime(ref.Size)
			_, err := r.sendToAny(ctx, timeout, r.sender(rpc.BlobHead{Digest: ref.Digest, Spare: true}))
			if err == nil {
				continue
			}
			switch {
			case !r.host.Blobs().Has(ref.Digest):
				// It was evicted or found corrupt during the copy, so the other voters did not fail.
			case fleet.KindOf(err) == fleet.TooLarge:
				tooLarge = ref.Size
			default:
				return err
			}
		}
	}
	return nil
}

// missingOnAll returns the digests of the blobs that none of voters has.
func (r *Replicator) missingOnAll(ctx context.Context, voters []fleet.NodeID, blobs []blob.Ref) ([]fleet.Digest, error) {
	ask := &rpc.MissingBlobs{}
	for _, ref := range blobs {
		ask.Digests = append(ask.Digests, ref.Digest)
	}

	// Each voter is asked only about the blobs that all earlier ones lack.
	for _, voter := range voters {
		answer, err := rpc.MethodMissingBlobs.Call(ctx, r.host.QuorumRPC(), rpc.QuorumHost(voter), ask)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", r.host.NameOf(voter), err)
		}
		ask = answer
	}
	return ask.Digests, nil
}
