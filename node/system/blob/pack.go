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

// This file packs small blobs: what a host says of one command has a few hundred
// bytes, and as a file of its own it takes a block and an inode. A pack is a file
// of many: magic with version, u32 count, for each blob its digest and u32 size,
// then the blobs, in the same order. It is given up as a whole.
const (
	packMagic  = "fleetpk\x01"
	packPrefix = "pack-"
	packEntry  = len(fleet.Digest{}) + 4

	packBelow = 16 << 10    // bytes: what has more stays a file
	packLeast = 1024        // blobs: fewer wait for more
	packMost  = 4096        // blobs
	packSize  = 4 << 20     // bytes, about
	packAfter = time.Minute // what was just written is about to be read

	// batchLeast is the number of blobs whose files cost more than the syncs of a pack.
	batchLeast = 16

	// packedCost is what a packed blob counts for at least: its place in the books
	// takes memory, which the budget bounds too.
	packedCost = 2 << 10
)

type pack struct {
	name  string
	cost  int64 // of the budget
	blobs int   // that are still wanted
}

// packed is a blob in a pack.
type packed struct {
	digest fleet.Digest
	size   uint32
}

// Pack puts small blobs together, as long as there are enough of them. A release
// that knows no packs takes what is in them for absent.
func (s *Store) Pack() error {
	for {
		some := s.packable(time.Now())
		if len(some) == 0 {
			return nil
		}
		if err := s.pack(some); err != nil {
			return err
		}
	}
}

// packable are the blobs of the next pack, oldest first; none while they are few.
func (s *Store) packable(now time.Time) []fleet.Digest {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.small) < packLeast {
		return nil
	}
	var some []fleet.Digest
	for d := range s.small {
		if b := s.blobs[d]; b.pins == 0 && now.Sub(b.written) >= packAfter {
			some = append(some, d)
		}
	}
	if len(some) < packLeast {
		return nil
	}
	slices.SortFunc(some, func(a, b fleet.Digest) int { return s.blobs[a].written.Compare(s.blobs[b].written) })
	size := int64(0)
	for i, d := range some {
		if size += s.blobs[d].size; size > packSize || i == packMost {
			return some[:i]
		}
	}
	return some
}

func (s *Store) pack(some []fleet.Digest) error {
	var entries []packed
	var content bytes.Buffer
	for _, d := range some {
		b, err := s.Bytes(d, packBelow)
		if err != nil {
			if kind := fleet.KindOf(err); kind == fleet.NotFound || kind == fleet.Corrupt {
				continue // it is gone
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
	for i, b := range all {
		if len(all) < batchLeast || len(b) > packBelow {
			if _, err := s.Cache(b); err != nil {
				return err
			}
		} else if d := fleet.Sum(b); !s.touch(d) {
			entries, content = append(entries, packed{d, uint32(len(b))}), append(content, b...)
		}
		if len(entries) == packMost || len(content) >= packSize || len(entries) > 0 && i == len(all)-1 {
			if err := s.writePack(entries, content); err != nil {
				return err
			}
			entries, content = nil, nil
		}
	}
	return nil
}

// writePack always syncs, because a pack may replace files that were synced.
func (s *Store) writePack(entries []packed, content []byte) error {
	head := encodePackHead(entries)
	w, err := s.Create(int64(len(head) + len(content)))
	if err != nil {
		return err
	}
	_, _ = w.Write(head)
	_, _ = w.Write(content)
	name := packPrefix + w.Digest().String()
	if err = errors.Join(w.err, w.f.Sync()); err == nil {
		err = s.root.Rename(w.name, name)
	}
	if err != nil {
		return errors.Join(s.plain("pack blobs", err), w.Abort())
	}
	err = errors.Join(w.f.Close(), private.SyncRoot(s.root))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.used -= w.reserved
	if err != nil {
		return errors.Join(s.plain("pack blobs", err), s.root.Remove(name))
	}
	return s.adoptPackLocked(name, w.size, entries, time.Now())
}

// adoptPackLocked takes the blobs of a pack into the books, and removes the files
// that had them.
func (s *Store) adoptPackLocked(name string, size int64, entries []packed, written time.Time) error {
	p := &pack{name: name, cost: max(size, int64(len(entries))*packedCost)}
	s.used += p.cost
	at := int64(len(packMagic) + 4 + len(entries)*packEntry)
	var failures []error
	for _, e := range entries {
		b := s.blobs[e.digest]
		switch {
		case b == nil:
			b = &blob{size: int64(e.size), written: written}
			s.blobs[e.digest] = b
		case b.pack != nil: // a crash came between two packs
			at += int64(e.size)
			continue
		default:
			failures = append(failures, s.root.Remove(e.digest.String()))
			s.used -= cost(b.size)
			delete(s.small, e.digest)
		}
		b.pack, b.at = p, at
		at += int64(e.size)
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

// openPack takes up a pack that was there before. One that is not whole, or of
// another version, is none of ours.
func (s *Store) openPack(name string, size int64, written time.Time) error {
	f, err := s.root.Open(name)
	if err != nil {
		return err
	}
	entries, err := parsePackHead(f, size)
	if err = errors.Join(err, f.Close()); fleet.KindOf(err) == fleet.Corrupt {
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
		b = binary.BigEndian.AppendUint32(append(b, e.digest[:]...), e.size)
	}
	return b
}

// parsePackHead reads what is in a pack of so many bytes.
func parsePackHead(r io.Reader, size int64) ([]packed, error) {
	damaged := fleet.Errorf(fleet.Corrupt, "not a whole pack of blobs")
	head := make([]byte, len(packMagic)+4)
	if _, err := io.ReadFull(r, head); err != nil || string(head[:len(packMagic)]) != packMagic {
		return nil, damaged
	}
	n := binary.BigEndian.Uint32(head[len(packMagic):])
	if n > packMost {
		return nil, damaged
	}
	list := make([]byte, int(n)*packEntry)
	if _, err := io.ReadFull(r, list); err != nil {
		return nil, damaged
	}
	entries := make([]packed, 0, n)
	size -= int64(len(head) + len(list))
	for e := range slices.Chunk(list, packEntry) {
		p := packed{fleet.Digest(e[:len(fleet.Digest{})]), binary.BigEndian.Uint32(e[len(fleet.Digest{}):])}
		entries = append(entries, p)
		size -= int64(p.size)
	}
	if size != 0 {
		return nil, damaged
	}
	return entries, nil
}
