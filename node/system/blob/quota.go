package blob

// This file keeps a Store within its disk quota. A writer reserves space before it writes. If that
// exceeds the quota, the oldest blobs that are not pinned are evicted. Small blobs can share one
// file, called a pack. Its space is freed only with its last blob, so a pack is evicted as a whole.

import (
	"sort"
	"time"

	"fleet/node/fleet"
)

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

// evictableLocked returns the unpinned standalone blobs, and the packs without a pinned blob.
func (s *Store) evictableLocked() []evictable {
	var all []evictable
	packs := map[*pack]*evictable{}
	pinned := map[*pack]bool{}
	for d, b := range s.blobs {
		if b.pack == nil {
			if b.pins == 0 {
				all = append(all, evictable{blobs: []fleet.Digest{d}, written: b.written, cost: cost(b.size)})
			}
			continue
		}

		e := packs[b.pack]
		if e == nil {
			e = &evictable{cost: b.pack.cost}
			packs[b.pack] = e
		}
		e.blobs = append(e.blobs, d)
		if b.written.After(e.written) {
			e.written = b.written
		}
		if b.pins > 0 {
			pinned[b.pack] = true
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

	margin := room / 64
	toFree := n + margin
	for _, e := range old {
		if toFree <= 0 {
			return nil
		}
		for _, d := range e.blobs {
			size := s.blobs[d].size
			if err := s.removeLocked(d); err != nil {
				return err
			}
			s.room.Drop(size)
		}
		toFree -= e.cost
	}
	return nil
}

func (s *Store) release(n int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.used -= n
}
