package orders

import (
	"context"
	"errors"
	"fmt"
	"time"

	"fleet/node/command/copies"
	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/lib/failpoint"
	"fleet/node/peer/rpc"
)

// report brings a result to the quorum: first the blobs that it names, if they
// can be brought, then the result, both to the same voter, the leader if it
// answers. It gives the log index that holds the result.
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
			return 0, err // every voter would say so
		}
		failures = append(failures, fmt.Errorf("%s: %w", voter, err))
	}
	return 0, fleet.Errorf(fleet.Unavailable, "no voter took the result: %w", errors.Join(failures...))
}

// voterTime bounds the wait for one voter's answer, so that one that fell silent
// does not keep a result from the others. A result that comes twice counts once.
const voterTime = 5 * time.Second

func (o *Orders) reportTo(ctx context.Context, voter fleet.NodeID, result, detail []byte, blobs []fleet.Digest) (uint64, error) {
	if len(blobs) > 0 {
		// They may take long: first whether anybody is there to take them.
		asking, cancel := context.WithTimeout(ctx, voterTime)
		defer cancel()
		_, err := o.host.Heartbeat(asking, voter)
		if kind := fleet.KindOf(err); kind == fleet.Unknown || kind == fleet.Unavailable {
			return 0, err
		}
	}
	for _, d := range blobs {
		if err := o.bringBlob(ctx, voter, d); err != nil {
			// Output that cannot be read here, or not be taken there, must not
			// keep the result back: this host keeps its copy, which is asked for
			// when somebody wants to read it.
			o.host.Log("orders").Warn("output stays on this host", "peer", voter, "err", err)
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

// blobTime bounds the way of one blob to a voter.
const blobTime = 45 * time.Second

// bringBlob brings a blob to a voter, or to another when that has no room.
func (o *Orders) bringBlob(ctx context.Context, voter fleet.NodeID, d fleet.Digest) error {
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

// PutBlob brings a blob of this host to a voter.
func (o *Orders) PutBlob(ctx context.Context, voter fleet.NodeID, d fleet.Digest) error {
	ctx, cancel := context.WithTimeout(ctx, blobTime)
	defer cancel()
	return copies.Send(ctx, o.host.RPC(), o.cfg.Blobs, voter, rpc.MethodPutBlob, rpc.BlobHead{Digest: d})
}
