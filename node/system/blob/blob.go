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
// The directory is flat: Pack keeps the file count low, and subdirectories would cost an extra
// sync per blob.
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
	"path/filepath"
	"sort"
	"strings"
	"sync"
	"syscall"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/errno"
	"fleet/node/lib/private"
	"fleet/node/system/disk"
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
}

type blob struct {
	size    int64
	written time.Time
	pins    int
	pack    *pack // nil for a standalone file
	offset  int64 // offset in the pack
}

// Room provides a store's disk quota.
type Room interface {
	// Room returns the quota in bytes, given the store's current usage.
	Room(used int64) int64
	// Drop is called for each evicted blob.
	Drop(bytes int64)
}

// fixed is a constant quota.
type fixed int64

func (f fixed) Room(int64) int64 { return int64(f) }
func (fixed) Drop(int64)         {}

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

		d, ok := parseName(e.Name())
		info, err := e.Info()
		if err != nil {
			return err
		}
		if isPack(e.Name()) && info.Mode().IsRegular() {
			packs = append(packs, info)
			continue
		}
		if !ok || !info.Mode().IsRegular() {
			continue // not ours: leave it
		}
		s.addLocked(d, &blob{size: info.Size(), written: info.ModTime()})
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
	b, ok := s.blobs[d]
	if ok {
		b.written = time.Now()
	}
	return ok
}

// Has reports whether a blob exists.
func (s *Store) Has(d fleet.Digest) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, ok := s.blobs[d]
	return ok
}

// Fits reports whether n more bytes fit after evicting unpinned blobs or, if noEvict is set,
// without evicting any.
func (s *Store) Fits(n int64, noEvict bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	// Listing what can be evicted reads the whole index, so it is done only if space is short.
	free := s.room.Room(s.used) - s.used
	if free < cost(n) && !noEvict {
		for _, c := range s.evictableLocked() {
			free += c.cost
		}
	}
	return cost(n) <= free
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
	b, ok := s.blobs[d]
	if !ok {
		return nil, fleet.Errorf(fleet.NotFound, "blob %s is not on this host", d)
	}

	name := d.String()
	if b.pack != nil {
		name = b.pack.name
	}
	f, err := s.root.Open(name)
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
		return n, errors.Join(damaged, r.store.Remove(r.want))
	}
	return n, err
}

// Close closes the blob's file.
func (r *Reader) Close() error { return r.f.Close() }

// reserve charges n bytes to the quota, evicting old blobs if necessary.
func (s *Store) reserve(n int64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	room := s.room.Room(s.used)
	if s.used+n > room {
		if err := s.evictLocked(s.used+n-room, room); err != nil {
			return err
		}
		room = s.room.Room(s.used) // free disk space may have changed by more or less than was evicted
	}
	if s.used+n > room {
		return fleet.Errorf(fleet.TooLarge, "the output store %s is full (%d of %d bytes in use, and nothing can be evicted)",
			s.dir, s.used, room).
			WithHint("results are kept until the quorum receives them; check this host's connection to the voters and its free disk space")
	}
	s.used += n
	return nil
}

// Trim evicts old blobs until the store is within its quota, which may have shrunk.
func (s *Store) Trim() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	room := s.room.Room(s.used)
	if s.used <= room {
		return nil
	}
	return s.evictLocked(s.used-room, room)
}

// evictable is a unit of eviction: a standalone blob or a whole pack.
type evictable struct {
	blobs   []fleet.Digest
	written time.Time // write time of the newest blob
	cost    int64
}

func (s *Store) evictableLocked() []evictable {
	var all []evictable
	packs := map[*pack]*evictable{}
	pinned := map[*pack]bool{}
	for d, b := range s.blobs {
		switch {
		case b.pack == nil && b.pins == 0:
			all = append(all, evictable{[]fleet.Digest{d}, b.written, cost(b.size)})
		case b.pack != nil:
			e := packs[b.pack]
			if e == nil {
				e = &evictable{cost: b.pack.cost}
				packs[b.pack] = e
			}
			e.blobs = append(e.blobs, d)
			if b.written.After(e.written) {
				e.written = b.written
			}
			pinned[b.pack] = pinned[b.pack] || b.pins > 0
		}
	}

	for p, e := range packs {
		if !pinned[p] {
			all = append(all, *e)
		}
	}
	return all
}

// evictLocked evicts the oldest unpinned blobs to free n bytes, plus a margin so that the next
// write need not scan again.
func (s *Store) evictLocked(n, room int64) error {
	old := s.evictableLocked()
	sort.Slice(old, func(i, j int) bool { return old[i].written.Before(old[j].written) })
	n += room / 64
	for _, e := range old {
		if n <= 0 {
			return nil
		}
		for _, d := range e.blobs {
			size := s.blobs[d].size
			if err := s.removeLocked(d); err != nil {
				return err
			}
			s.room.Drop(size)
		}
		n -= e.cost
	}
	return nil
}

func (s *Store) release(n int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.used -= n
}

func (s *Store) tempName() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.temps++
	return fmt.Sprintf("%s%d-%d", tempPrefix, os.Getpid(), s.temps)
}

// Writer writes one blob. It is not safe for concurrent use.
type Writer struct {
	store *Store
	cap   int64

	name     string   // temporary file name
	f        *os.File // nil when closed
	reserved int64
	durable  bool
	pin      bool

	hash   hash.Hash     // covers all bytes written
	size   int64         // bytes stored
	total  int64         // bytes written
	digest *fleet.Digest // of the first cap bytes; nil until more than that are written
	err    error         // first storage error
}

// Create starts a blob that stores at most cap bytes. The caller must call Commit or Abort.
func (s *Store) Create(cap int64) (*Writer, error) {
	w := &Writer{store: s, cap: max(cap, 0), name: s.tempName(), hash: sha256.New(), durable: true}
	if err := w.reserve(minimum); err != nil {
		return nil, err
	}
	f, err := s.root.OpenFile(w.name, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		s.release(w.reserved)
		return nil, s.diskError("create a blob", err)
	}
	w.f = f
	return w, nil
}

// CreateCached is like Create, but Commit skips fsync. Use it for data that can be fetched again.
func (s *Store) CreateCached(cap int64) (*Writer, error) {
	w, err := s.Create(cap)
	if err == nil {
		w.durable = false
	}
	return w, err
}

// Pin makes Commit pin the blob.
func (w *Writer) Pin() { w.pin = true }

// Write never fails; Commit reports any error.
func (w *Writer) Write(b []byte) (int, error) {
	if keep := min(int64(len(b)), w.cap-w.size); keep > 0 && w.err == nil {
		w.err = w.keep(b[:keep])
	}
	if w.total <= w.cap && w.total+int64(len(b)) > w.cap {
		// The cap falls within b. Record the stored part's digest, then keep hashing for the total.
		_, _ = w.hash.Write(b[:w.cap-w.total])
		d := fleet.Digest(w.hash.Sum(nil))
		w.digest = &d
		_, _ = w.hash.Write(b[w.cap-w.total:])
	} else {
		_, _ = w.hash.Write(b)
	}
	w.total += int64(len(b))
	return len(b), nil
}

func (w *Writer) keep(b []byte) error {
	if err := w.reserve(w.size + int64(len(b))); err != nil {
		return err
	}
	n, err := w.f.Write(b)
	w.size += int64(n)
	if err != nil {
		return w.store.diskError("write a blob", err)
	}
	return nil
}

// reserve grows the reservation to at least n bytes. It reserves ahead, so that small writes
// do not each lock the store.
func (w *Writer) reserve(n int64) error {
	if n <= w.reserved {
		return nil
	}

	// Double the reservation, by at most 1 MiB and not beyond the cap.
	needed := n - w.reserved
	ahead := min(w.reserved, 1<<20, max(w.cap-w.reserved, 0))
	step := max(needed, ahead)
	if err := w.store.reserve(step); err != nil {
		// The store may still have room for the exact amount.
		step = needed
		if w.store.reserve(step) != nil {
			return err
		}
	}
	w.reserved += step
	return nil
}

// ReadAt reads the bytes stored so far. It must not run concurrently with Write.
func (w *Writer) ReadAt(b []byte, off int64) int {
	if w.f == nil {
		return 0
	}
	n, _ := w.f.ReadAt(b[:max(0, min(int64(len(b)), w.size-off))], off) // the caller can retry a short read
	return n
}

// Stored is how many bytes ReadAt can read.
func (w *Writer) Stored() int64 { return w.size }

// Total returns the number of bytes written.
func (w *Writer) Total() int64 { return w.total }

// TotalDigest is the SHA-256 of all bytes written so far.
func (w *Writer) TotalDigest() fleet.Digest { return fleet.Digest(w.hash.Sum(nil)) }

// Digest is the SHA-256 of the bytes to be stored.
func (w *Writer) Digest() fleet.Digest {
	if w.digest != nil {
		return *w.digest
	}
	return w.TotalDigest()
}

// Abort discards the blob. After Commit it does nothing.
func (w *Writer) Abort() error {
	if w.f == nil {
		return nil
	}
	err := w.f.Close()
	w.f = nil
	w.store.release(w.reserved)
	if err = errors.Join(err, w.store.root.Remove(w.name)); err != nil {
		return fmt.Errorf("discard a blob: %w", err)
	}
	return nil
}

// Commit stores the blob durably. After an error the blob may not be stored, but the totals in
// Ref are still valid.
func (w *Writer) Commit() (Ref, error) {
	ref := Ref{
		Digest:      w.Digest(),
		Size:        min(w.total, w.cap),
		Total:       w.total,
		TotalDigest: w.TotalDigest(),
		Truncated:   w.total > w.cap,
	}
	fail := func(err error) (Ref, error) {
		_ = w.Abort() // report the original error
		ref.Digest = fleet.Digest{}
		ref.Size = 0
		ref.Truncated = ref.Total > 0
		return ref, err
	}

	switch {
	case w.f == nil:
		return fail(errors.New("the blob was already committed or aborted"))
	case w.err != nil:
		return fail(w.err)
	}
	if w.durable {
		if err := w.f.Sync(); err != nil {
			return fail(w.store.diskError("sync a blob", err))
		}
	}
	if err := w.store.adopt(w, ref); err != nil {
		return fail(err)
	}

	err := w.f.Close()
	w.f = nil
	if err == nil && w.durable {
		err = private.SyncRoot(w.store.root)
	}
	if err != nil {
		if w.pin {
			w.store.Unpin(ref.Digest)
		}
		return fail(w.store.diskError("store a blob", err))
	}
	return ref, nil
}

// adopt renames a written file to its digest and indexes it.
func (s *Store) adopt(w *Writer, ref Ref) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.renameLocked(w.name, ref.Digest); err != nil {
		return s.diskError("store a blob", err)
	}

	s.used -= w.reserved
	b, exists := s.blobs[ref.Digest]
	if !exists {
		b = &blob{size: ref.Size}
		s.addLocked(ref.Digest, b)
	}
	b.written = time.Now()
	if w.pin {
		b.pins++
	}
	return nil
}

// renameLocked names a temporary file after its digest, or removes it if a pack has that content.
func (s *Store) renameLocked(temp string, d fleet.Digest) error {
	b, exists := s.blobs[d]
	if exists && b.pack != nil {
		return s.root.Remove(temp)
	}

	err := s.root.Rename(temp, d.String())
	if exists && errors.Is(err, fs.ErrPermission) {
		// Windows cannot replace an open file. The existing file has the same content.
		return s.root.Remove(temp)
	}
	return err
}

// diskError wraps an I/O error, with a specific message for a full or read-only disk.
func (s *Store) diskError(what string, err error) error {
	switch {
	case disk.IsFull(err):
		return fleet.Errorf(fleet.Unavailable, "%s: the disk of %s is full", what, filepath.Clean(s.dir)).
			WithHint("free some space on that disk")
	case errno.Is(err, syscall.EROFS):
		return fleet.Errorf(fleet.Unavailable, "%s: the disk of %s is read-only", what, filepath.Clean(s.dir))
	}
	return fmt.Errorf("%s: %w", what, err)
}
