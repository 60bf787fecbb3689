package control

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
	"fleet/node/lib/stagger"
	"fleet/node/peer/rpc"
	"fleet/node/system/blob"
)

// Detail finds the details of a final invocation: on this host, on another of
// the quorum, or on the host that ran it. Nil when the invocation has none.
func (c *Control) Detail(ctx context.Context, cmd *fleet.Command, inv *fleet.Invocation) (*runcmd.Detail, error) {
	if inv.Detail.IsZero() {
		return nil, nil
	}
	if int(inv.Index) >= len(cmd.Targets) {
		return nil, fmt.Errorf("invocation %d of a command with %d targets", inv.Index, len(cmd.Targets))
	}
	b, err := c.read(ctx, cmd.Targets[inv.Index], inv.Detail)
	if fleet.KindOf(err) == fleet.Corrupt { // it was on this disk, and is not any more
		b, err = c.read(ctx, cmd.Targets[inv.Index], inv.Detail)
	}
	if err != nil {
		return nil, err
	}
	return runcmd.ParseDetail(b)
}

func (c *Control) read(ctx context.Context, host fleet.NodeID, d fleet.Digest) ([]byte, error) {
	r, err := c.find(ctx, host, d, (*blob.Store).CreateCached)
	if err != nil {
		return nil, err
	}
	b, err := bounded.Read(r, 1<<20)
	if err = errors.Join(err, r.Close()); err != nil {
		return nil, fmt.Errorf("read details: %w", err)
	}
	return b, nil
}

// Blob finds content by its digest: on this host, on another of the quorum, or
// on the host that made it. What was fetched stays here as long as there is room.
func (c *Control) Blob(ctx context.Context, host fleet.NodeID, d fleet.Digest) (io.ReadCloser, error) {
	return c.find(ctx, host, d, (*blob.Store).Create)
}

// creator begins a blob in a store.
type creator func(s *blob.Store, limit int64) (*blob.Writer, error)

// ReadOutput asks a host for what a running command has written.
func (c *Control) ReadOutput(ctx context.Context, host fleet.NodeID, req *rpc.ReadOutputRequest) (*rpc.ReadOutputResponse, error) {
	return rpc.MethodReadOutput.Call(ctx, c.cfg.RPC, rpc.Agent(host), req)
}

func (c *Control) find(ctx context.Context, host fleet.NodeID, d fleet.Digest, create creator) (io.ReadCloser, error) {
	if r, err := c.cfg.Blobs.Get(d); err == nil {
		return r, nil
	}
	servers, err := c.cfg.Quorum.Servers()
	if err != nil {
		return nil, err
	}
	others := slices.DeleteFunc(idsOf(servers), func(id fleet.NodeID) bool { return id == c.cfg.Self })
	rpc.AskFirst(others, c.cfg.Quorum.Leader()) // hosts bring it their results
	var targets []rpc.Target
	for _, id := range others {
		targets = append(targets, rpc.QuorumHost(id))
	}
	targets = append(targets, rpc.Agent(host))
	failures := c.fetchAny(ctx, c.cfg.Blobs, create, targets, d)
	if r, err := c.cfg.Blobs.Get(d); err == nil {
		return r, nil
	}
	return nil, fleet.Errorf(fleet.Unavailable, "no reachable host has the output: %w", errors.Join(failures...))
}

// fetchAny fetches a blob from the first target that has it, and returns the failures.
func (c *Control) fetchAny(ctx context.Context, into *blob.Store, create creator, targets []rpc.Target, d fleet.Digest) []error {
	// One of them may be cut off: whoever waits for it has no time left for those
	// who have the blob.
	_, failures := stagger.First(ctx, len(targets), fetchPatience, func(ctx context.Context, i int, answering func()) (struct{}, error) {
		err := c.fetch(ctx, into, create, targets[i], d, answering)
		if err != nil {
			err = fmt.Errorf("%s: %w", targets[i].Node, err)
		}
		return struct{}{}, err
	})
	return failures
}

// fetch brings a blob here, if what came is what was asked for.
func (c *Control) fetch(ctx context.Context, into *blob.Store, create creator, from rpc.Target, d fleet.Digest, answering func()) error {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	r, err := rpc.MethodGetBlob.Call(ctx, c.cfg.RPC, from, rpc.BlobHead{Digest: d}, nil)
	if err != nil {
		return err
	}
	answering()
	w, err := create(into, rpc.MaxBlob)
	if err != nil {
		return errors.Join(err, r.Close())
	}
	_, err = io.Copy(w, r)
	if err = errors.Join(err, r.Close()); err == nil && w.Digest() != d {
		err = fleet.Errorf(fleet.Corrupt, "the blob that came is %s", w.Digest())
	}
	if err != nil {
		return errors.Join(err, w.Abort())
	}
	_, err = w.Commit()
	return err
}

// fetchTimeout bounds the fetching of one blob from one host.
const fetchTimeout = 30 * time.Second

// fetchPatience is how long one host is waited for before the next is asked too.
const fetchPatience = time.Second
