package patch

// This file is how the agent serves a snapshot, a frozen copy of package indexes and packages, to the
// worker process that patches the host. A snapshot's files form a set, which is listed in a manifest
// and kept on store hosts. The agent downloads each file when the worker requests it.

import (
	"context"
	"errors"
	"io"
	"os"
	"strings"
	"sync"

	"fleet/node/feature/filestore"
	"fleet/node/feature/pkgshare"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/patchwire"
	"fleet/node/spec/exportspec"
	"fleet/node/spec/fileset"
)

// snapshotServer answers a worker's requests for indexes and files.
type snapshotServer struct {
	files     *filestore.Store
	sets      []rpc.StoredSet // the selected snapshot, then the others, which supply versions that it lacks
	temporary string          // the path to which each file is downloaded

	mu     sync.Mutex   // held for each request
	loaded []*loadedSet // the first len(loaded) of sets
}

// loadedSet is the manifest of one snapshot, arranged for lookups.
type loadedSet struct {
	from     *filestore.Fetcher
	index    map[string]fileset.File  // the repositories' index files
	packages map[string]bool          // by "name.arch version"
	entries  map[string]fileset.Entry // by the digest of their content
}

// find returns the first set that matches, or nil. It loads only as many sets as it has to test.
func (s *snapshotServer) find(ctx context.Context, match func(*loadedSet) bool) (*loadedSet, error) {
	for i := range s.sets {
		if i == len(s.loaded) {
			if err := s.loadNextSet(ctx); err != nil {
				return nil, err
			}
		}
		if match(s.loaded[i]) {
			return s.loaded[i], nil
		}
	}
	return nil, nil
}

// loadNextSet downloads one more manifest. It fails if the selected snapshot cannot be read. Any
// other unreadable snapshot counts as empty.
func (s *snapshotServer) loadNextSet(ctx context.Context) error {
	isSelected := len(s.loaded) == 0
	set := s.sets[len(s.loaded)]
	next := &loadedSet{
		from:     s.files.From(set.Stores, set.Former),
		index:    map[string]fileset.File{},
		packages: map[string]bool{},
		entries:  map[string]fileset.Entry{},
	}

	manifest, err := next.from.Manifest(ctx, set.Manifest)
	if err == nil {
		next.add(manifest.Files)
	} else if isSelected || ctx.Err() != nil {
		return err
	}
	s.loaded = append(s.loaded, next)
	return nil
}

func (l *loadedSet) add(entries []fileset.Entry) {
	for _, e := range entries {
		content := e.File
		if e.Plain != nil {
			content = *e.Plain
		}
		l.entries[content.SHA256] = e

		if key, ok := strings.CutPrefix(e.Name, exportspec.IndexPrefix); ok {
			l.index[key] = content
		} else if line, ok := strings.CutPrefix(e.Name, exportspec.PackagePrefix); ok {
			l.packages[line] = true
		}
	}
}

// serve answers a request for an index, or for the file with a digest.
func (s *snapshotServer) serve(ctx context.Context, _ patchwire.Peer, req pkgshare.Request, w io.Writer) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if req.Digest.IsZero() {
		return s.serveIndex(ctx, req.Package, w)
	}
	return s.serveFile(ctx, req.Digest.String(), w)
}

// serveIndex writes the index of the first snapshot that has pkg, or an empty index if none has it.
// Without pkg, it writes the index of the selected snapshot.
func (s *snapshotServer) serveIndex(ctx context.Context, pkg string, w io.Writer) error {
	l, err := s.find(ctx, func(l *loadedSet) bool { return pkg == "" || l.packages[pkg] })
	if err != nil {
		return err
	}
	if l == nil {
		return pkgshare.WriteIndex(w, nil)
	}
	return pkgshare.WriteIndex(w, l.index)
}

func (s *snapshotServer) serveFile(ctx context.Context, digest string, w io.Writer) error {
	l, err := s.find(ctx, func(l *loadedSet) bool { return l.entries[digest].Name != "" })
	if err != nil {
		return err
	}
	if l == nil {
		return fleet.Errorf(fleet.NotFound, "the snapshot does not have the file that the index lists")
	}

	// A store can fail halfway, so send nothing before the download is complete.
	e := l.entries[digest]
	if err := l.from.Download(ctx, e.File, s.temporary); err != nil {
		return err
	}
	f, err := os.Open(s.temporary)
	if err != nil {
		return err
	}
	return errors.Join(e.Unpack(w, f), f.Close(), os.Remove(s.temporary))
}
