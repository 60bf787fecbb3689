// Package pkgshare passes package indexes and packages from a host that reaches its
// repositories (the peer) to the targets of a patch command.
//
// A request never contains a URL. The peer's own package manager downloads from its own
// repositories (Source) into a bounded cache, and files are requested by SHA-256. The peer
// is not trusted: node/feature/patch verifies what arrives.
//
// The patch process has no key, so it asks its agent through a Unix socket (socket.go).
package pkgshare

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/rmtree"
	"fleet/node/spec/fileset"
)

// Source is the package manager of a peer. Calls do not overlap.
type Source interface {
	// Refresh downloads the indexes, and returns their paths by names that all hosts with
	// the same repository agree on.
	Refresh(ctx context.Context) (map[string]string, error)

	// Download stores the package "name.arch version" in an empty directory.
	Download(ctx context.Context, pkg, dir string) error
}

// Request selects a file or an Index, as in rpc.PackageHead.
type Request struct {
	Package string
	Digest  fleet.Digest
}

// Index lists the index files of a peer at one time.
type Index struct {
	Version int                     `json:"Version"`
	Files   map[string]fileset.File `json:"Files"` // by the digest of the name, which may contain an access token
}

const (
	indexVersion = 1
	maxIndex     = 1 << 20 // bytes

	refreshAge  = 5 * time.Minute // how long the hosts of one command share a refresh
	maxCommands = 1024
)

// Find looks up an index file by its name.
func (x *Index) Find(name string) (fileset.File, bool) {
	f, ok := x.Files[fileset.IndexKey(name)]
	return f, ok
}

// WriteIndex encodes an Index.
func WriteIndex(w io.Writer, files map[string]fileset.File) error {
	return json.NewEncoder(w).Encode(Index{indexVersion, files})
}

// ReadIndex decodes an Index.
func ReadIndex(r io.Reader) (*Index, error) {
	x := new(Index)
	if err := json.NewDecoder(bounded.Reader(r, maxIndex)).Decode(x); err != nil {
		return nil, fmt.Errorf("invalid list of indexes: %w", err)
	}
	if x.Version != indexVersion {
		return nil, fmt.Errorf("the list of indexes has the unknown version %d", x.Version)
	}
	for _, f := range x.Files {
		if _, err := fleet.ParseDigest(f.SHA256); err != nil || f.Size < 0 {
			return nil, errors.New("invalid digest or size in the list of indexes")
		}
	}
	return x, nil
}

// Server answers authorized requests from a Source and the cache.
type Server struct {
	source Source
	cache  cache

	turn      chan struct{} // held while the source runs or the cache changes; guards:
	index     []byte        // result of the last refresh
	failure   error         // error of the last refresh
	refreshed time.Time
	commands  map[fleet.CommandID]bool // commands that started before the last refresh
}

// NewServer returns a server that creates its cache in dir on first use.
func NewServer(source Source, dir string) *Server {
	return &Server{source: source, cache: cache{dir: dir, limit: maxCache}, turn: make(chan struct{}, 1)}
}

// Serve writes the answer to a request of a command.
func (s *Server) Serve(ctx context.Context, command fleet.CommandID, req Request, w io.Writer) error {
	if req.Digest.IsZero() {
		index, err := s.indexFor(ctx, command, req.Package)
		if err != nil {
			return err
		}
		_, err = w.Write(index)
		return err
	}

	// A cached file is served without waiting for other downloads.
	f, err := s.cache.open(req.Digest.String())
	if err != nil && req.Package != "" {
		err = s.runExclusive(ctx, func() (err error) {
			f, err = s.download(ctx, command, req)
			return err
		})
	}
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // only read

	s.cache.touchIndex(req.Package)
	_, err = io.Copy(w, f)
	return err
}

// indexFor returns the Index from which a package was downloaded, or the current one if pkg is empty.
func (s *Server) indexFor(ctx context.Context, command fleet.CommandID, pkg string) (index []byte, err error) {
	if pkg != "" {
		return s.cache.index(pkg)
	}
	err = s.runExclusive(ctx, func() error {
		err := s.refresh(ctx, command)
		index = s.index
		return err
	})
	return index, err
}

// urlSecrets matches a URL after its scheme, and captures "://" and the host. The user, path and
// query can all contain credentials.
var urlSecrets = lazyregexp.New(`(://)(?:\S*@)?([^\s/?]*)\S*`)

// runExclusive runs f while holding s.turn, and redacts its error for other hosts.
func (s *Server) runExclusive(ctx context.Context, f func() error) error {
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	if err := f(); err != nil {
		return fleet.Errorf(fleet.Conflict, "on the peer: %s", urlSecrets.ReplaceAllString(err.Error(), "$1$2"))
	}
	return nil
}

// refresh downloads the indexes on a command's first request, so that they are never older
// than the command. If that fails, it returns the error instead of falling back to old
// indexes.
func (s *Server) refresh(ctx context.Context, command fleet.CommandID) error {
	if time.Since(s.refreshed) > refreshAge || len(s.commands) >= maxCommands {
		s.commands = map[fleet.CommandID]bool{}
	}
	if s.commands[command] {
		return s.failure
	}

	s.index, s.failure = s.readSource(ctx)
	s.refreshed = time.Now()
	s.commands[command] = true
	if ctx.Err() != nil {
		clear(s.commands) // one caller's cancellation must not fail the others
	}
	return s.failure
}

// readSource caches the source's current index files, and returns their encoded Index.
func (s *Server) readSource(ctx context.Context) ([]byte, error) {
	paths, err := s.source.Refresh(ctx)
	if err != nil {
		return nil, err
	}

	x := Index{Version: indexVersion, Files: map[string]fileset.File{}}
	for name, path := range paths {
		file, err := s.cache.add(path)
		if err != nil {
			return nil, err
		}
		x.Files[fileset.IndexKey(name)] = file
	}
	return json.Marshal(x)
}

// download caches a package together with the index that lists it.
func (s *Server) download(ctx context.Context, command fleet.CommandID, req Request) (*os.File, error) {
	if f, err := s.cache.open(req.Digest.String()); err == nil { // an earlier request has downloaded it
		return f, nil
	}
	if s.index == nil || !s.commands[command] { // the caller may have its index from another peer
		if err := s.refresh(ctx, command); err != nil {
			return nil, err
		}
	}

	dir := s.cache.dir + ".partial"
	if err := errors.Join(rmtree.All(dir), os.MkdirAll(dir, 0o755)); err != nil {
		return nil, err
	}
	defer rmtree.All(dir) //nolint:errcheck // the next download removes it

	if err := s.source.Download(ctx, req.Package, dir); err != nil {
		return nil, err
	}
	entries, err := os.ReadDir(dir)
	if err != nil || len(entries) != 1 {
		return nil, errors.Join(err, fmt.Errorf("the package manager downloaded %d files instead of one", len(entries)))
	}

	file, err := s.cache.add(filepath.Join(dir, entries[0].Name()))
	if err != nil {
		return nil, err
	}
	if file.SHA256 != req.Digest.String() {
		return nil, errors.New("the repository now has different content for this version")
	}
	if err := s.cache.setIndex(req.Package, s.index); err != nil {
		return nil, err
	}
	return s.cache.open(file.SHA256)
}
