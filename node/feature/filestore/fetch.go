package filestore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/spec/fileset"
	"fleet/node/system/digestfile"
)

// stallTime is how long a store may send nothing before the next one is tried.
const stallTime = 20 * time.Second

// maxWaits is how often one file waits for a store's rate limit before the next store is tried.
const maxWaits = 20

// AskVoters returns the answer on which the required number of voters (Trust.K) agree. A host that
// runs a stored file must get its digest this way.
func AskVoters[Req, Resp any](ctx context.Context, h Host, op rpc.Op[Req, Resp], req *Req) (*Resp, error) {
	// Together, the attempts outlast a leader election.
	const maxAttempts, pause = 10, 2 * time.Second
	for attempt := 1; ; attempt++ {
		resp, _, err := rpc.CallAgreeingVoters(ctx, op, h.RPC(), h.Voters(), h.Trust().K, req)
		if err == nil || attempt == maxAttempts {
			return resp, err
		}
		if !sleep.For(ctx, pause) {
			return resp, err
		}
	}
}

// Fetcher reads stored files. It prefers the host that answered last, so a host that is off
// delays only one file. It is not safe for concurrent use.
type Fetcher struct {
	store *Store
	from  []fleet.NodeID // the hosts to ask, in order; the first is always this host
	typ   string         // see For
}

// From returns a Fetcher that asks this host, and then the hosts of each list in random order.
func (s *Store) From(lists ...[]fleet.NodeID) *Fetcher {
	f := &Fetcher{store: s, from: []fleet.NodeID{s.host.ID()}}
	for _, list := range lists {
		for _, i := range rand.Perm(len(list)) {
			if !slices.Contains(f.from, list[i]) {
				f.from = append(f.from, list[i])
			}
		}
	}
	return f
}

// For sets the type of the definition that names the files, which selects the advice for a lost
// one. The default is a snapshot.
func (f *Fetcher) For(typ string) *Fetcher {
	f.typ = typ
	return f
}

// Fetch passes the file of each host to read, until it returns nil. read must verify the content.
// The error is of kind Unavailable if a host that may have the file did not answer.
func (f *Fetcher) Fetch(ctx context.Context, digest fleet.Digest, read func(io.Reader) error) error {
	failures := map[fleet.NodeID]error{}
	for i, id := range f.from {
		remoteErr, localErr := f.tryThrottled(ctx, id, digest, read)
		if remoteErr == nil && localErr == nil {
			f.preferHost(i)
			return nil
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}

		switch {
		case remoteErr != nil:
			// A host that merely lacks the file is not unavailable.
			if fleet.KindOf(remoteErr) != fleet.NotFound {
				failures[id] = remoteErr
			}
		case errors.Is(localErr, digestfile.ErrAltered):
			// That host's copy is damaged, so try the next one.
		default:
			// The failure is on this host, so another store would not help.
			return fleet.Errorf(fleet.Conflict, "%v", localErr)
		}
	}

	if len(failures) > 0 {
		return f.unavailableError(failures)
	}
	return fleet.Errorf(fleet.NotFound, "the file is missing or damaged on every store host; %s", StoreAgain(f.typ))
}

// preferHost moves f.from[i] to second place, right after this host.
func (f *Fetcher) preferHost(i int) {
	if i == 0 {
		return
	}
	id := f.from[i]
	f.from = slices.Delete(f.from, i, i+1)
	f.from = slices.Insert(f.from, 1, id)
}

// unavailableError names the store hosts that failed. It quotes only one cause, because they are
// long and usually alike. The same failures give the same text, so that reports can group hosts.
func (f *Fetcher) unavailableError(failures map[fleet.NodeID]error) error {
	ids := slices.Sorted(maps.Keys(failures))
	var names []string
	for _, id := range ids {
		names = append(names, f.store.NameOf(id))
	}
	slices.Sort(names)

	first := ids[0]
	cause := strings.ReplaceAll(failures[first].Error(), string(first), f.store.NameOf(first))
	return fleet.Errorf(fleet.Unavailable, "no store host has sent the file (tried %s): %s", fleet.FewOf(names), cause)
}

// tryThrottled is like try, but waits for the store's rate limit, up to maxWaits times.
func (f *Fetcher) tryThrottled(
	ctx context.Context, id fleet.NodeID, digest fleet.Digest, read func(io.Reader) error,
) (remote, local error) {
	for waits := 0; ; waits++ {
		remote, local = f.try(ctx, id, digest, read)
		retryAfter := fleet.RetryAfterOf(remote)
		if retryAfter <= 0 || waits == maxWaits {
			return remote, local
		}
		if !sleep.For(ctx, min(retryAfter, time.Second)) {
			return remote, local
		}
	}
}

// try passes one host's copy of a file to read. It returns the error of that host or of the
// connection as remote, and the error of read as local.
func (f *Fetcher) try(ctx context.Context, id fleet.NodeID, digest fleet.Digest, read func(io.Reader) error) (remote, local error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w := &stallReader{stall: time.AfterFunc(stallTime, cancel)}
	defer w.stall.Stop()

	if id == f.store.host.ID() {
		r, out := io.Pipe()
		go func() { out.CloseWithError(f.store.serve(digest, out)) }()
		w.ReadCloser = r
	} else {
		w.ReadCloser, remote = rpc.MethodFetchStored.Call(ctx, f.store.host.RPC(), rpc.Agent(id), rpc.BlobHead{Digest: digest}, nil)
		if remote != nil {
			return remote, nil
		}
	}
	defer w.Close() //nolint:errcheck // only read

	local = read(w)
	return w.err, local
}

// stallReader runs the timer stall during each read, so that it fires if the sender stops sending.
// It keeps a read error, so that try can tell it from the errors of the consumer.
type stallReader struct {
	io.ReadCloser
	stall *time.Timer
	err   error
}

func (w *stallReader) Read(b []byte) (int, error) {
	w.stall.Reset(stallTime)
	n, err := w.ReadCloser.Read(b)
	w.stall.Stop() // time between reads is not the sender's fault
	if err != nil && err != io.EOF {
		w.err = err
	}
	return n, err
}

// Bytes returns a small file.
func (f *Fetcher) Bytes(ctx context.Context, digest fleet.Digest, limit int64) (b []byte, err error) {
	err = f.Fetch(ctx, digest, func(r io.Reader) error {
		b, err = bounded.Read(r, limit)
		if err != nil || fleet.Sum(b) != digest {
			return digestfile.ErrAltered
		}
		return nil
	})
	if err != nil {
		return nil, err // b may hold an altered copy
	}
	return b, nil
}

// Manifest returns a list of files.
func (f *Fetcher) Manifest(ctx context.Context, digest fleet.Digest) (*fileset.Manifest, error) {
	b, err := f.Bytes(ctx, digest, fileset.MaxManifest)
	if err != nil {
		return nil, fmt.Errorf("cannot get the list of files: %w", err)
	}
	return fileset.ParseManifest(b)
}

// Single returns the file of a set that has only one.
func (f *Fetcher) Single(ctx context.Context, manifest string) (fileset.File, error) {
	digest, err := fleet.ParseDigest(manifest)
	if err != nil {
		return fileset.File{}, err
	}
	m, err := f.Manifest(ctx, digest)
	if err != nil {
		return fileset.File{}, err
	}
	if len(m.Files) != 1 {
		return fileset.File{}, fleet.Errorf(fleet.Invalid, "expected one file, not %d", len(m.Files))
	}
	return m.Files[0].File, nil
}

// Download stores a file at path.
func (f *Fetcher) Download(ctx context.Context, file fileset.File, path string) error {
	return f.fetchFile(ctx, file, func(r io.Reader) error { return digestfile.Save(file, r, path) })
}

func (f *Fetcher) fetchFile(ctx context.Context, file fileset.File, read func(io.Reader) error) error {
	digest, err := fleet.ParseDigest(file.SHA256)
	if err != nil {
		return err
	}
	return f.Fetch(ctx, digest, read)
}
