package receiver

import (
	"context"
	"errors"
	"fmt"
	"time"

	"fleet/node/command/outputcopy"
	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/lib/failpoint"
	"fleet/node/peer/rpc"
)

// report sends a result to a voter, trying the leader first. It uploads the referenced blobs
// beforehand, on a best-effort basis. It returns the log index of the committed result.
func (o *Orders) report(ctx context.Context, result, detail []byte, blobs []fleet.Digest) (uint64, error) {
	if o.host.Left() {
		return 0, runcmd.ErrLeftFleet
	}
	o.AtResult(failpoint.Send, result)

	order := o.host.Voters()
	rpc.AskFirst(order, o.host.Leader())
	var failures []error
	for _, voter := range order {
		index, err := o.reportTo(ctx, voter, result, detail, blobs)
		if err == nil {
			return index, nil
		}
		switch fleet.KindOf(err) {
		case fleet.Denied, fleet.Invalid, fleet.NotFound, fleet.TooLarge:
			return 0, err // every voter would return the same error
		}
		failures = append(failures, fmt.Errorf("%s: %w", voter, err))
	}
	return 0, fleet.Errorf(fleet.Unavailable, "no voter accepted the result: %w", errors.Join(failures...))
}

// voterTime is the timeout for one voter, so that an unresponsive voter does not prevent
// trying the others. Reporting a result is idempotent.
const voterTime = 5 * time.Second

func (o *Orders) reportTo(ctx context.Context, voter fleet.NodeID, result, detail []byte, blobs []fleet.Digest) (uint64, error) {
	if len(blobs) > 0 {
		// Uploads have a long timeout, so first check that the voter is reachable.
		asking, cancel := context.WithTimeout(ctx, voterTime)
		defer cancel()
		_, err := o.host.Heartbeat(asking, voter)
		if kind := fleet.KindOf(err); kind == fleet.Unknown || kind == fleet.Unavailable {
			return 0, err
		}
	}

	for _, d := range blobs {
		if err := o.uploadBlob(ctx, voter, d); err != nil {
			// A failed upload must not block the result. This host keeps its copy of the output, which is
			// fetched on demand.
			o.host.Log("orders").Warn("failed to upload output, keeping it on this host", "peer", voter, "err", err)
			break
		}
	}

	ctx, cancel := context.WithTimeout(ctx, voterTime)
	defer cancel()
	resp, err := rpc.MethodReport.Call(ctx, o.host.RPC(), rpc.QuorumHost(voter), &rpc.ReportRequest{Result: result, Detail: detail})
	if err != nil {
		return 0, err
	}
	return resp.Index, nil
}

// blobTime is the timeout for uploading one blob to a voter.
const blobTime = 45 * time.Second

// uploadBlob uploads a blob to voter, or to another voter if that one is full or unavailable.
func (o *Orders) uploadBlob(ctx context.Context, voter fleet.NodeID, d fleet.Digest) error {
	order := o.host.Voters()
	rpc.AskFirst(order, voter)

	var failures []error
	for _, v := range order {
		err := o.PutBlob(ctx, v, d)
		if err == nil {
			return nil
		}
		failures = append(failures, fmt.Errorf("%s: %w", v, err))
		if kind := fleet.KindOf(err); kind != fleet.Unavailable && kind != fleet.TooLarge {
			break
		}
	}
	return errors.Join(failures...)
}

// PutBlob uploads a local blob to a voter.
func (o *Orders) PutBlob(ctx context.Context, voter fleet.NodeID, d fleet.Digest) error {
	ctx, cancel := context.WithTimeout(ctx, blobTime)
	defer cancel()
	return outputcopy.Send(ctx, o.host.RPC(), o.cfg.Blobs, voter, rpc.MethodPutBlob, rpc.BlobHead{Digest: d})
}
