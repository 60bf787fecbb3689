// Package blob is a content-addressed store (SHA-256) for command output, step details and
// other bulk data. Only a blob's digest and size go into the Raft log.
//
//   - Blobs are immutable and written atomically: to a temporary file, which
//     is synced and renamed, followed by a directory sync. Open removes
//     temporary files left by a crash. Reads verify the digest.
//   - Writer.Write never fails, so disk errors do not affect the producer. It
//     counts and hashes all bytes, stores up to its cap, and defers errors to
//     Commit.
//   - The store stays within a quota, which can change because other components
//     share the disk budget. It evicts the oldest unpinned blobs first, and
//     rejects writes when only pinned blobs remain.
//
// The directory is flat: Store.Pack keeps the file count low by combining small blobs into one
// file, called a pack, and subdirectories would cost an extra sync per blob.
package blob

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"os"
	"sort"
	"strings"
	"sync"
	"time"

	"fleet/node/fleet"
)

const (
	tempPrefix = "tmp-"

	// minimum is the smallest size charged for a blob: one file system block.
	minimum = 4 << 10
)

// Ref describes a written blob.
type Ref struct {
	Digest fleet.Digest // digest of the stored bytes; the blob's name
	Size   int64        // bytes stored
	Total  int64        // bytes written

	TotalDigest fleet.Digest // digest of all bytes written
	Truncated   bool         // Total is more than Size
}

// Store is a directory of blobs. It may be used concurrently.
type Store struct {
	dir  string
	root *os.Root
	room Room

	packing sync.Mutex // serializes CacheAll, because identical packs would be written to the same file

	mu    sync.Mutex // guards the fields below
	blobs map[fleet.Digest]*blob
	small map[fleet.Digest]struct{} // blobs eligible for packing
	used  int64                     // bytes used by blobs or reserved by writers
	temps int                       // counter for temporary file names

	damage Damage
}

type blob struct {
	size    int64
	written time.Time
	pins    int
	pack    *pack // nil for a standalone file
	offset  int64 // offset in the pack
}

// Open opens a store with a fixed budget in bytes.
func Open(dir string, budget int64) (*Store, error) {
	if budget <= 0 {
		return nil, fmt.Errorf("blob store %s: invalid budget of %d bytes", dir, budget)
	}
	return OpenIn(dir, fixed(budget))
}

// OpenIn opens or creates the store in dir, and removes partial files left by a crash. The
// methods of room are called with the store locked.
func OpenIn(dir string, room Room) (*Store, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("blob store: %w", err)
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, fmt.Errorf("blob store: %w", err)
	}
	s := &Store{dir: dir, root: root, room: room, blobs: map[fleet.Digest]*blob{}, small: map[fleet.Digest]struct{}{}}
	if err := s.scan(); err != nil {
		return nil, errors.Join(fmt.Errorf("blob store %s: %w", dir, err), root.Close())
	}
	return s, nil
}

// scan indexes the files in the directory, and removes temporary ones.
func (s *Store) scan() error {
	entries, err := fs.ReadDir(s.root.FS(), ".")
	if err != nil {
		return err
	}
	var packs []fs.FileInfo
	for _, e := range entries {
		if isTempName(e.Name()) {
			if err := s.root.Remove(e.Name()); err != nil {
				return err
			}
			continue
		}

		info, err := e.Info()
		if err != nil {
			return err
		}
		if !info.Mode().IsRegular() {
			continue
		}

		// A file with any other name does not belong to the store, and is left alone.
		if isPack(e.Name()) {
			packs = append(packs, info)
		} else if d, isBlob := parseName(e.Name()); isBlob {
			s.addLocked(d, &blob{size: info.Size(), written: info.ModTime()})
		}
	}

	for _, p := range packs { // packs come last, to supersede files left by a crash during packing
		if err := s.openPack(p.Name(), p.Size(), p.ModTime()); err != nil {
			return err
		}
	}
	return nil
}

// addLocked indexes a standalone blob and charges it to the quota.
func (s *Store) addLocked(d fleet.Digest, b *blob) {
	s.blobs[d] = b
	s.used += cost(b.size)
	if b.size <= packBelow {
		s.small[d] = struct{}{}
	}
}

// isTempName reports whether a file name has the form that tempName returns: tmp-PID-COUNTER.
func isTempName(name string) bool {
	numbers, ok := strings.CutPrefix(name, tempPrefix)
	return ok && strings.Trim(numbers, "0123456789") == "-"
}

// parseName reads the name of a blob's file: 64 lower-case hex digits.
func parseName(name string) (fleet.Digest, bool) {
	b, err := hex.DecodeString(name)
	if err != nil || len(b) != len(fleet.Digest{}) || strings.ToLower(name) != name {
		return fleet.Digest{}, false
	}
	return fleet.Digest(b), true
}

// cost returns the bytes that a standalone blob is charged against the quota.
func cost(size int64) int64 { return max(size, minimum) }

// Close closes the directory. Open readers and writers are not closed.
func (s *Store) Close() error { return s.root.Close() }

// Put stores b. When it returns, the blob survives a crash.
func (s *Store) Put(b []byte) (Ref, error) { return s.put(b, s.Create) }

// Cache stores b without fsync. Use it for data that can be fetched again.
func (s *Store) Cache(b []byte) (Ref, error) { return s.put(b, s.CreateCached) }

func (s *Store) put(b []byte, create func(cap int64) (*Writer, error)) (Ref, error) {
	d := fleet.Sum(b)
	if s.touch(d) {
		return Ref{Digest: d, Size: int64(len(b)), Total: int64(len(b)), TotalDigest: d}, nil
	}
	w, err := create(int64(len(b)))
	if err != nil {
		return Ref{}, err
	}
	if _, err := w.Write(b); err != nil {
		return Ref{}, errors.Join(err, w.Abort())
	}
	return w.Commit()
}

// touch moves a blob to the end of the eviction order, and reports whether it exists.
func (s *Store) touch(d fleet.Digest) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	b, ok := s.findLocked(d)
	if ok {
		b.written = time.Now()
	}
	return ok
}

// Has reports whether a blob exists.
func (s *Store) Has(d fleet.Digest) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, ok := s.findLocked(d)
	return ok
}

// Pin protects a blob from eviction until a matching Unpin, and reports whether the blob
// exists. Pins are not persisted.
func (s *Store) Pin(d fleet.Digest) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	b, ok := s.blobs[d]
	if ok {
		b.pins++
	}
	return ok
}

// Unpin undoes one Pin.
func (s *Store) Unpin(d fleet.Digest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if b, ok := s.blobs[d]; ok && b.pins > 0 {
		b.pins--
	}
}

// List returns all blobs, sorted by digest.
func (s *Store) List() []Ref {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make([]Ref, 0, len(s.blobs))
	for d, b := range s.blobs {
		all = append(all, Ref{Digest: d, Size: b.size, Total: b.size, TotalDigest: d})
	}
	sort.Slice(all, func(i, j int) bool { return string(all[i].Digest[:]) < string(all[j].Digest[:]) })
	return all
}

// Used returns the bytes charged to the budget.
func (s *Store) Used() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.used
}

// Remove deletes a blob, even if it is pinned. A missing blob is not an error.
func (s *Store) Remove(d fleet.Digest) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.removeLocked(d)
}

func (s *Store) removeLocked(d fleet.Digest) error {
	b, ok := s.blobs[d]
	if !ok {
		return nil
	}
	if b.pack != nil {
		delete(s.blobs, d)
		b.pack.blobs--
		if b.pack.blobs > 0 {
			return nil // the space is freed with the pack's last blob
		}
		return s.dropPackLocked(b.pack)
	}

	if err := s.root.Remove(d.String()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove blob: %w", err)
	}
	delete(s.blobs, d)
	delete(s.small, d)
	s.used -= cost(b.size)
	return nil
}

// Get opens a blob. The error is of kind NotFound when it is not there.
func (s *Store) Get(d fleet.Digest) (*Reader, error) {
	s.mu.Lock() // prevents concurrent packing
	defer s.mu.Unlock()
	b, ok := s.findLocked(d)
	if !ok {
		return nil, fleet.Errorf(fleet.NotFound, "blob %s is not on this host", d)
	}

	f, err := s.root.Open(b.fileName(d))
	if err != nil {
		return nil, fmt.Errorf("open blob: %w", err)
	}

	r := &Reader{store: s, f: f, from: f, size: b.size, want: d, hash: sha256.New()}
	if b.pack != nil {
		r.from = io.NewSectionReader(f, b.offset, b.size)
		return r, nil
	}
	info, err := f.Stat()
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open blob: %w", err), f.Close())
	}
	r.size = info.Size()
	return r, nil
}

// Bytes reads a blob of at most max bytes.
func (s *Store) Bytes(d fleet.Digest, max int64) (b []byte, err error) {
	r, err := s.Get(d)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	if r.Size() > max {
		return nil, fleet.Errorf(fleet.TooLarge, "blob %s has %d bytes, at most %d are expected", d, r.Size(), max)
	}
	return io.ReadAll(r)
}

// ReadAt reads part of a blob without verifying its digest. It returns 0 if the blob's file
// does not exist.
func (s *Store) ReadAt(d fleet.Digest, b []byte, off int64) int {
	f, err := s.root.Open(d.String())
	if err != nil {
		return 0
	}
	defer f.Close() //nolint:errcheck // read only
	n, _ := f.ReadAt(b, off)
	return n
}

// Reader reads one blob. On a digest mismatch it returns a Corrupt error instead of io.EOF and
// deletes the blob, so that the next read fetches it from another host.
type Reader struct {
	store *Store
	f     *os.File
	from  io.Reader // the part of f that is the blob
	size  int64
	want  fleet.Digest
	hash  hash.Hash
}

// Size is the size of the blob.
func (r *Reader) Size() int64 { return r.size }

func (r *Reader) Read(b []byte) (int, error) {
	n, err := r.from.Read(b)
	_, _ = r.hash.Write(b[:n]) // a hash never fails
	if errors.Is(err, io.EOF) && fleet.Digest(r.hash.Sum(nil)) != r.want {
		damaged := fleet.Errorf(fleet.Corrupt, "blob %s is corrupt on this host's disk", r.want)
		return n, errors.Join(damaged, r.store.removeDamaged(r.want))
	}
	return n, err
}

// Close closes the blob's file.
func (r *Reader) Close() error { return r.f.Close() }

func (s *Store) tempName() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.temps++
	return fmt.Sprintf("%s%d-%d", tempPrefix, os.Getpid(), s.temps)
}
