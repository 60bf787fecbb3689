package patch

// A host that cannot reach its repositories can patch through peers: other hosts that relay the
// repositories' index files and packages. A snapshot is served in the same way, as a single peer.
//
// Peers are not trusted. The host verifies the indexes, and imports them into a view: a directory
// that the package manager uses instead of its own lists and cache. Each package must then match the
// digest in an index. A repository's current index omits superseded versions, so an undo or --like may
// also need old indexes, which peers keep for the packages that they have downloaded.

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"fleet/node/feature/pkgshare"
	"fleet/node/fleet"
	"fleet/node/protocol/patchwire"
	"fleet/node/spec/fileset"
	"fleet/node/spec/patchspec"
	"fleet/node/system/digestfile"
	"fleet/node/system/pkgmanager"
	"fleet/node/system/pkgtool"
)

// viaPeers is a manager that gets indexes and packages from peers instead of repositories.
// Its view is on disk, so an installation can continue after a reboot.
type viaPeers struct {
	pkgmanager.Manager // runs on the view

	sharer  pkgmanager.Sharer // verifies files, and imports them into the view
	w       *worker
	peers   []patchwire.Peer
	down    map[patchwire.Peer]error      // peers that were unreachable or sent altered data
	used    map[string]bool               // digests of the index files in the view
	stored  map[patchspec.Target][]string // paths of the packages that were received
	failed  map[patchspec.Target]error    // peers are not asked twice: a failing download can take minutes
	carried map[patchspec.Target]bool     // whether a snapshot has a version

	// leftOut is set if the view is usable, but the last refresh left some repositories out of it.
	leftOut *pkgmanager.LeftOutError
}

const (
	peerIndexes   = pkgmanager.PeerView + "-indexes" // by digest, so that only changed files are sent again
	publishedFile = "published.json"                 // the newest verified date of each index
	maxOldIndexes = 32
)

// usePeers replaces the worker's manager if the order names peers or a snapshot.
func (w *worker) usePeers() (cleanup func(), err error) {
	peers := w.order.Via
	if snapshot := w.order.Snapshot; snapshot != nil {
		w.tools.Snapshot = &pkgtool.SnapshotScope{Created: snapshot.Created, Skip: snapshot.Skip}
		peers = []patchwire.Peer{snapshotPeer(snapshot)}
	}
	if len(peers) == 0 {
		return func() {}, nil
	}

	s, err := pkgmanager.OpenSharer(w.tools, pkgmanager.PeerView)
	if err != nil {
		return nil, err
	}
	v := &viaPeers{
		Manager: s.View(),
		sharer:  s,
		w:       w,
		peers:   peers,
		down:    map[patchwire.Peer]error{},
		used:    map[string]bool{},
		stored:  map[patchspec.Target][]string{},
		failed:  map[patchspec.Target]error{},
		carried: map[patchspec.Target]bool{},
	}
	w.manager = v

	return v.shrinkView, nil
}

// origin returns the words with which a message names a peer, or the snapshot.
func (v *viaPeers) origin(peer string) string {
	if v.w.order.Snapshot != nil {
		return "from " + peer
	}
	return "via " + peer
}

// tryEachPeer calls try for each peer in order, until it succeeds. The failures, each with the peer's
// name, then become notes in the report. If all peers fail, they form the error.
func (v *viaPeers) tryEachPeer(try func(patchwire.Peer) error) error {
	var failures []string
	for _, peer := range v.peers {
		err := v.down[peer]
		if err == nil {
			err = try(peer)
		}
		if err == nil {
			for _, text := range failures {
				v.w.note("%s", text)
			}
			return nil
		}

		if errors.Is(err, pkgshare.ErrUnreachable) || errors.Is(err, digestfile.ErrAltered) {
			v.down[peer] = err // do not ask it again
		}
		if !errors.Is(err, errNoOldIndex) {
			failures = append(failures, fmt.Sprintf("%s: %v", v.origin(peer.String()), err))
		}
	}

	if len(failures) == 0 {
		return errNoOldIndex
	}
	return errors.New(strings.Join(failures, "; "))
}

// errNoOldIndex is not a failure of the peer, so tryEachPeer returns it only if there is no other error.
var errNoOldIndex = errors.New("no peer has downloaded this version")

// noPackage is the pkg argument of a request that is not about one package.
const noPackage = ""

// index asks a peer for the index files that list a version, or for its current ones if pkg is empty.
func (v *viaPeers) index(ctx context.Context, peer patchwire.Peer, pkg string) (*pkgshare.Index, error) {
	r, err := v.w.agent.peers(ctx, peer, pkgshare.Request{Package: pkg})
	if err != nil {
		return nil, err
	}
	defer r.Close() //nolint:errcheck // only read
	return pkgshare.ReadIndex(r)
}

// getter returns a function that links the named index file to path, after downloading it if it is
// not cached. The function returns false if the peer has no such file.
func (v *viaPeers) getter(ctx context.Context, peer patchwire.Peer, index *pkgshare.Index) pkgmanager.IndexGetter {
	return func(name, path string) (bool, error) {
		file, ok := index.Find(name)
		if !ok {
			return false, nil
		}

		kept := v.w.tools.Path(peerIndexes + "/" + file.SHA256)
		v.used[file.SHA256] = true
		if err := v.receive(ctx, peer, noPackage, file, kept); err != nil {
			return false, err
		}
		return true, pkgtool.Link(kept, path)
	}
}

// receive stores a file at path, unless it is there already.
func (v *viaPeers) receive(ctx context.Context, peer patchwire.Peer, pkg string, file fileset.File, path string) error {
	if have, err := digestfile.Identify(path); err == nil && have == file {
		return nil
	}

	digest, err := fleet.ParseDigest(file.SHA256)
	if err != nil {
		return errors.New("the repository publishes no SHA-256 for it")
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}

	r, err := v.w.agent.peers(ctx, peer, pkgshare.Request{Package: pkg, Digest: digest})
	if err != nil {
		return err
	}
	return errors.Join(digestfile.Save(file, r, path), r.Close())
}
