package blob

// This file writes a blob. Its name is its digest, which is known only at the end, so the data goes
// to a temporary file that Commit renames.
//
// A Writer stores only the first bytes, up to its cap, but counts and hashes all of them. A truncated
// blob therefore has two digests: one of the stored part, and one of everything that was written.

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/errno"
	"fleet/node/lib/private"
	"fleet/node/system/disk"
)

// Writer writes one blob. It is not safe for concurrent use.
type Writer struct {
	store *Store
	cap   int64

	name     string   // temporary file name
	f        *os.File // nil when closed
	reserved int64    // bytes charged to the store's quota
	durable  bool     // Commit syncs the file and the directory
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
	toStore := min(int64(len(b)), w.cap-w.size)
	if toStore > 0 && w.err == nil {
		w.err = w.appendToFile(b[:toStore])
	}
	w.addToHash(b)
	w.total += int64(len(b))
	return len(b), nil
}

// addToHash hashes b, which w.total must not include yet. Writing to a hash never fails.
func (w *Writer) addToHash(b []byte) {
	untilCap := w.cap - w.total
	crossesCap := untilCap >= 0 && int64(len(b)) > untilCap
	if !crossesCap {
		_, _ = w.hash.Write(b)
		return
	}

	// Record the stored part's digest, then keep hashing for the total.
	_, _ = w.hash.Write(b[:untilCap])
	d := fleet.Digest(w.hash.Sum(nil))
	w.digest = &d
	_, _ = w.hash.Write(b[untilCap:])
}

func (w *Writer) appendToFile(b []byte) error {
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
	available := max(0, w.size-off)
	length := min(int64(len(b)), available)
	n, _ := w.f.ReadAt(b[:length], off) // the caller can retry a short read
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
	if err := w.persist(ref); err != nil {
		_ = w.Abort() // report the original error
		ref.Digest = fleet.Digest{}
		ref.Size = 0
		ref.Truncated = ref.Total > 0
		return ref, err
	}
	return ref, nil
}

// persist moves the temporary file into the store, and closes it.
func (w *Writer) persist(ref Ref) error {
	switch {
	case w.f == nil:
		return errors.New("the blob was already committed or aborted")
	case w.err != nil:
		return w.err
	}
	if w.durable {
		if err := w.f.Sync(); err != nil {
			return w.store.diskError("sync a blob", err)
		}
	}
	if err := w.store.adopt(w, ref); err != nil {
		return err
	}

	err := w.f.Close()
	w.f = nil
	if err == nil && w.durable {
		err = private.SyncRoot(w.store.root)
	}
	if err != nil {
		if w.pin {
			w.store.Unpin(ref.Digest) // adopt has pinned it, but the caller gets no digest to unpin
		}
		return w.store.diskError("store a blob", err)
	}
	return nil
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
