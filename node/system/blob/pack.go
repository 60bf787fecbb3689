package blob

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/private"
)

// Small blobs are combined into packs, because a result of a few hundred bytes would otherwise
// use a block and an inode. A pack has a versioned magic, a u32 count, each blob's digest and
// u32 size, and then the blobs in the same order. It is evicted as a whole.
const (
	packMagic  = "fleetpk\x01"
	packPrefix = "pack-"
	uint32Size = 4
	packEntry  = len(fleet.Digest{}) + uint32Size

	packBelow    = 16 << 10    // bytes; larger blobs are not packed
	minPackBlobs = 1024        // packing waits for this many blobs
	maxPackBlobs = 4096        // blobs per pack
	packSize     = 4 << 20     // approximate bytes per pack
	packAfter    = time.Minute // minimum age, since new blobs are likely to be read

	// minBatch is the batch size from which syncing one pack is cheaper than creating separate files.
	minBatch = 16

	// packedCost is the minimum charge for a packed blob, so that the budget also bounds the
	// index's memory.
	packedCost = 2 << 10
)

type pack struct {
	name  string
	cost  int64 // bytes charged to the budget
	blobs int   // blobs not yet removed
}

// packed is a blob in a pack.
type packed struct {
	digest fleet.Digest
	size   uint32
}

// Pack combines small blobs into packs while there are enough of them. Releases without pack
// support treat packed blobs as missing.
func (s *Store) Pack() error {
	for {
		digests := s.packable(time.Now())
		if len(digests) == 0 {
			return nil
		}
		if err := s.pack(digests); err != nil {
			return err
		}
	}
}

// packable returns the blobs for the next pack, oldest first, or nil if there are too few.
func (s *Store) packable(now time.Time) []fleet.Digest {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.small) < minPackBlobs {
		return nil
	}

	var digests []fleet.Digest
	for d := range s.small {
		if b := s.blobs[d]; b.pins == 0 && now.Sub(b.written) >= packAfter {
			digests = append(digests, d)
		}
	}
	if len(digests) < minPackBlobs {
		return nil
	}

	slices.SortFunc(digests, func(a, b fleet.Digest) int { return s.blobs[a].written.Compare(s.blobs[b].written) })
	size := int64(0)
	for i, d := range digests {
		size += s.blobs[d].size
		if size > packSize || i == maxPackBlobs {
			return digests[:i]
		}
	}
	return digests
}

// pack moves standalone blobs into a new pack.
func (s *Store) pack(digests []fleet.Digest) error {
	var entries []packed
	var content bytes.Buffer
	for _, d := range digests {
		b, err := s.Bytes(d, packBelow)
		if err != nil {
			if kind := fleet.KindOf(err); kind == fleet.NotFound || kind == fleet.Corrupt {
				continue // the blob was removed
			}
			return err
		}
		entries = append(entries, packed{d, uint32(len(b))})
		_, _ = content.Write(b)
	}
	return s.writePack(entries, content.Bytes())
}

// CacheAll is Cache for a batch. Many small blobs go straight into packs, which saves
// creating a file for each.
func (s *Store) CacheAll(all [][]byte) error {
	s.packing.Lock()
	defer s.packing.Unlock()

	var entries []packed
	var content []byte
	for _, b := range all {
		if len(all) < minBatch || len(b) > packBelow {
			if _, err := s.Cache(b); err != nil {
				return err
			}
			continue
		}

		// A blob that is already stored only moves to the end of the eviction order.
		digest := fleet.Sum(b)
		if exists := s.touch(digest); exists {
			continue
		}
		entries = append(entries, packed{digest: digest, size: uint32(len(b))})
		content = append(content, b...)

		full := len(entries) == maxPackBlobs || len(content) >= packSize
		if full {
			if err := s.writePack(entries, content); err != nil {
				return err
			}
			entries, content = nil, nil
		}
	}

	if len(entries) == 0 {
		return nil
	}
	return s.writePack(entries, content)
}

// writePack stores and indexes a pack. It always syncs, because a pack may replace files that were
// synced. It uses a Writer for the temporary file and the quota, but does not call Commit, which
// would index the file as a single blob.
func (s *Store) writePack(entries []packed, content []byte) error {
	head := encodePackHead(entries)
	w, err := s.Create(int64(len(head) + len(content)))
	if err != nil {
		return err
	}

	// Write errors are kept in w.err.
	_, _ = w.Write(head)
	_, _ = w.Write(content)
	name := packPrefix + w.Digest().String()
	if err := errors.Join(w.err, w.f.Sync()); err != nil {
		return errors.Join(s.diskError("pack blobs", err), w.Abort())
	}
	if err := s.root.Rename(w.name, name); err != nil {
		return errors.Join(s.diskError("pack blobs", err), w.Abort())
	}
	finishErr := errors.Join(w.f.Close(), private.SyncRoot(s.root))

	// Release the writer's reservation even after an error. adoptPackLocked charges the pack's cost.
	s.mu.Lock()
	defer s.mu.Unlock()
	s.used -= w.reserved
	if finishErr != nil {
		return errors.Join(s.diskError("pack blobs", finishErr), s.root.Remove(name))
	}
	return s.adoptPackLocked(name, w.size, entries, time.Now())
}

// adoptPackLocked indexes a pack's blobs and removes their standalone files.
func (s *Store) adoptPackLocked(name string, size int64, entries []packed, written time.Time) error {
	p := &pack{name: name, cost: max(size, int64(len(entries))*packedCost)}
	s.used += p.cost

	nextOffset := int64(len(packMagic) + uint32Size + len(entries)*packEntry)
	var failures []error
	for _, e := range entries {
		offset := nextOffset
		nextOffset += int64(e.size)

		b := s.blobs[e.digest]
		switch {
		case b == nil:
			b = &blob{size: int64(e.size), written: written}
			s.blobs[e.digest] = b
		case b.pack != nil: // a crash left the blob in two packs
			continue
		default: // the pack replaces the blob's own file
			failures = append(failures, s.root.Remove(e.digest.String()))
			s.used -= cost(b.size)
			delete(s.small, e.digest)
		}
		b.pack = p
		b.offset = offset
		p.blobs++
	}

	if p.blobs == 0 {
		failures = append(failures, s.dropPackLocked(p))
	}
	return errors.Join(failures...)
}

func (s *Store) dropPackLocked(p *pack) error {
	if err := s.root.Remove(p.name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove a pack of blobs: %w", err)
	}
	s.used -= p.cost
	return nil
}

// openPack indexes an existing pack. It ignores a truncated pack or an unknown version.
func (s *Store) openPack(name string, size int64, written time.Time) error {
	f, err := s.root.Open(name)
	if err != nil {
		return err
	}
	entries, err := parsePackHead(f, size)
	err = errors.Join(err, f.Close())
	if fleet.KindOf(err) == fleet.Corrupt {
		return nil
	}
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.adoptPackLocked(name, size, entries, written)
}

func isPack(name string) bool {
	digest, ok := strings.CutPrefix(name, packPrefix)
	if !ok {
		return false
	}
	b, err := hex.DecodeString(digest)
	return err == nil && len(b) == len(fleet.Digest{})
}

func encodePackHead(entries []packed) []byte {
	b := binary.BigEndian.AppendUint32([]byte(packMagic), uint32(len(entries)))
	for _, e := range entries {
		b = append(b, e.digest[:]...)
		b = binary.BigEndian.AppendUint32(b, e.size)
	}
	return b
}

// parsePackHead reads a pack's index and checks it against the file size.
func parsePackHead(r io.Reader, size int64) ([]packed, error) {
	damaged := fleet.Errorf(fleet.Corrupt, "the blob pack is truncated or corrupt")
	head := make([]byte, len(packMagic)+uint32Size)
	if _, err := io.ReadFull(r, head); err != nil || string(head[:len(packMagic)]) != packMagic {
		return nil, damaged
	}
	n := binary.BigEndian.Uint32(head[len(packMagic):])
	if n > maxPackBlobs {
		return nil, damaged
	}

	list := make([]byte, int(n)*packEntry)
	if _, err := io.ReadFull(r, list); err != nil {
		return nil, damaged
	}

	entries := make([]packed, 0, n)
	expectedSize := int64(len(head) + len(list))
	for e := range slices.Chunk(list, packEntry) {
		const digestSize = len(fleet.Digest{})
		p := packed{digest: fleet.Digest(e[:digestSize]), size: binary.BigEndian.Uint32(e[digestSize:])}
		entries = append(entries, p)
		expectedSize += int64(p.size)
	}
	if size != expectedSize {
		return nil, damaged
	}
	return entries, nil
}
