package statewriter

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/hedge"
	"fleet/node/peer/rpc"
	"fleet/node/system/blob"
)

// maxDetail limits the size of an invocation's details.
const maxDetail = 1 << 20

// Detail returns a finished invocation's details from this host, another quorum member, or the
// host that ran it. It returns nil if there are none.
func (w *Writer) Detail(ctx context.Context, cmd *fleet.Command, inv *fleet.Invocation) (*runcmd.Detail, error) {
	if inv.Detail.IsZero() {
		return nil, nil
	}
	if int(inv.Index) >= len(cmd.Targets) {
		return nil, fmt.Errorf("invocation index %d is out of range for a command with %d targets", inv.Index, len(cmd.Targets))
	}

	b, err := w.read(ctx, cmd.Targets[inv.Index], inv.Detail)
	if fleet.KindOf(err) == fleet.Corrupt { // the corrupt local copy was deleted, so fetch a new one
		b, err = w.read(ctx, cmd.Targets[inv.Index], inv.Detail)
	}
	if err != nil {
		return nil, err
	}
	return runcmd.ParseDetail(b)
}

func (w *Writer) read(ctx context.Context, host fleet.NodeID, d fleet.Digest) ([]byte, error) {
	r, err := w.openOrFetchBlob(ctx, host, d, (*blob.Store).CreateCached)
	if err != nil {
		return nil, err
	}
	b, err := bounded.Read(r, maxDetail)
	if err = errors.Join(err, r.Close()); err != nil {
		return nil, fmt.Errorf("read details: %w", err)
	}
	return b, nil
}

// Blob opens a blob from this host, another quorum member, or the host that produced it.
// Fetched blobs are cached while there is space.
func (w *Writer) Blob(ctx context.Context, host fleet.NodeID, d fleet.Digest) (io.ReadCloser, error) {
	return w.openOrFetchBlob(ctx, host, d, (*blob.Store).Create)
}

// creator starts writing a blob to a store.
type creator func(s *blob.Store, limit int64) (*blob.Writer, error)

// ReadOutput fetches the output of a running command from a host.
func (w *Writer) ReadOutput(ctx context.Context, host fleet.NodeID, req *rpc.ReadOutputRequest) (*rpc.ReadOutputResponse, error) {
	return rpc.MethodReadOutput.Call(ctx, w.cfg.RPC, rpc.Agent(host), req)
}

// openOrFetchBlob opens a blob, after fetching it if this host does not have it.
func (w *Writer) openOrFetchBlob(ctx context.Context, host fleet.NodeID, d fleet.Digest, create creator) (io.ReadCloser, error) {
	if r, err := w.cfg.Blobs.Get(d); err == nil {
		return r, nil
	}

	servers, err := w.cfg.Quorum.Servers()
	if err != nil {
		return nil, err
	}
	others := slices.DeleteFunc(idsOf(servers), func(id fleet.NodeID) bool { return id == w.cfg.Self })
	rpc.AskFirst(others, w.cfg.Quorum.Leader()) // hosts send their results to the leader
	var targets []rpc.Target
	for _, id := range others {
		targets = append(targets, rpc.QuorumHost(id))
	}
	targets = append(targets, rpc.Agent(host))

	failures := w.fetchAny(ctx, w.cfg.Blobs, create, targets, d)
	if r, err := w.cfg.Blobs.Get(d); err == nil {
		return r, nil
	}
	return nil, fleet.Errorf(fleet.Unavailable, "no reachable host has the output: %w", errors.Join(failures...))
}

// fetchAny fetches a blob from the first target that has it, and returns the failures.
func (w *Writer) fetchAny(ctx context.Context, into *blob.Store, create creator, targets []rpc.Target, d fleet.Digest) []error {
	attempt := func(ctx context.Context, i int, answering func()) (struct{}, error) {
		err := w.fetch(ctx, into, create, targets[i], d, answering)
		if err != nil {
			err = fmt.Errorf("%s: %w", w.cfg.FSM.Store().NodeName(targets[i].Node), err)
		}
		return struct{}{}, err
	}

	// Overlap the attempts, so that an unreachable target does not use up the whole deadline.
	_, failures := hedge.First(ctx, len(targets), fetchStagger, attempt)
	return failures
}

// fetch downloads a blob and stores it if its digest matches.
func (w *Writer) fetch(ctx context.Context, into *blob.Store, create creator, from rpc.Target, d fleet.Digest,
	answering func()) error {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	r, err := rpc.MethodGetBlob.Call(ctx, w.cfg.RPC, from, rpc.BlobHead{Digest: d}, nil)
	if err != nil {
		return err
	}
	answering()

	file, err := create(into, rpc.MaxBlob)
	if err != nil {
		return errors.Join(err, r.Close())
	}
	_, err = io.Copy(file, r)
	if err := errors.Join(err, r.Close()); err != nil {
		return errors.Join(err, file.Abort())
	}
	if file.Digest() != d {
		err := fleet.Errorf(fleet.Corrupt, "the received blob has the wrong digest %s", file.Digest())
		return errors.Join(err, file.Abort())
	}

	_, err = file.Commit()
	return err
}

// fetchTimeout is the timeout for fetching one blob from one host.
const fetchTimeout = 30 * time.Second

// fetchStagger is how long to wait for one host before also trying the next.
const fetchStagger = time.Second
