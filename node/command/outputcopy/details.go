package outputcopy

// The details of results are small and many, so voters store and exchange them in batches.

import (
	"context"
	"slices"

	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// Keep stores details on this voter. Their hosts keep their own copies.
func (r *Replicator) Keep(details [][]byte) error {
	if len(details) > 1 {
		return r.host.Blobs().CacheAll(details)
	}
	for _, d := range details {
		if _, err := r.host.Blobs().Cache(d); err != nil {
			return err
		}
	}
	return nil
}

// CopyDetails copies details that Keep stored to a second voter.
func (r *Replicator) CopyDetails(ctx context.Context, details [][]byte) {
	ctx, cancel := context.WithTimeout(ctx, 2*detailsTimeout)
	defer cancel()

	for _, batch := range detailBatches(details) {
		digests := make([]fleet.Digest, len(batch))
		for i, detail := range batch {
			digests[i] = fleet.Sum(detail)
		}
		r.copy(ctx, &r.details, digests, r.detailsSender(batch))
	}
}

// detailBatches splits details into batches that each fit into one request.
func detailBatches(details [][]byte) (batches [][][]byte) {
	for len(details) > 0 {
		// Fill a request for as long as another detail of the maximum size would fit.
		count, size := 0, 0
		for count < len(details) && size+runcmd.MaxDetail <= rpc.MaxDetails {
			size += len(details[count])
			count++
		}
		batches = append(batches, details[:count])
		details = details[count:]
	}
	return batches
}

func (r *Replicator) detailsSender(batch [][]byte) sendFunc {
	req := &rpc.CopyDetailsRequest{Details: batch}
	return func(ctx context.Context, voter fleet.NodeID) error {
		_, err := rpc.MethodCopyDetails.Call(ctx, r.host.QuorumRPC(), rpc.QuorumHost(voter), req)
		return err
	}
}

// Prefetch asks the leader for up to rpc.MaxAskedBlobs result details that are about to be
// read. Readers fetch any that are still missing one at a time.
func (r *Replicator) Prefetch(ctx context.Context, leader fleet.NodeID, digests []fleet.Digest) {
	req := &rpc.MissingBlobs{Digests: slices.DeleteFunc(slices.Clone(digests), r.host.Blobs().Has)}
	if len(req.Digests) < 2 || leader == "" || leader == r.host.ID() {
		return
	}

	resp, err := rpc.MethodGetDetails.Call(ctx, r.host.QuorumRPC(), rpc.QuorumHost(leader), req)
	if err == nil {
		err = r.Keep(resp.Details)
	}
	if err != nil {
		r.host.Log("copies").Debug("failed to prefetch result details", "err", err)
	}
}

func (r *Replicator) registerDetailHandlers(s *rpc.Server) {
	rpc.MethodCopyDetails.Handle(s, rpc.IgnorePeer(func(_ context.Context, req *rpc.CopyDetailsRequest) (*rpc.Empty, error) {
		return &rpc.Empty{}, r.Keep(req.Details)
	}))

	rpc.MethodGetDetails.Handle(s, rpc.IgnorePeer(func(_ context.Context, req *rpc.MissingBlobs) (*rpc.CopyDetailsRequest, error) {
		resp := &rpc.CopyDetailsRequest{}
		room := rpc.MaxDetails
		for _, digest := range req.Digests {
			limit := int64(min(room, runcmd.MaxDetail))
			if detail, err := r.host.Blobs().Bytes(digest, limit); err == nil {
				resp.Details = append(resp.Details, detail)
				room -= len(detail)
			}
		}
		return resp, nil
	}))
}
