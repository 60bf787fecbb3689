package blob

// This file removes damaged blobs from a Store. Until then, the store claims to have them, so it accepts no
// intact copy from another host, and does not store the same bytes again.

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"time"

	"fleet/node/fleet"
)

// Damage summarizes the blobs that a Store has removed since it was opened, because they did not match
// their digests.
type Damage struct {
	Blobs int
	Last  time.Time
}

// Damage returns the damage that reads have found.
func (s *Store) Damage() Damage {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.damage
}

// Verify reads every blob, which removes the damaged ones. It returns the first other error.
func (s *Store) Verify(ctx context.Context) (firstErr error) {
	for _, ref := range s.List() {
		if ctx.Err() != nil {
			break
		}

		err := s.verify(ref.Digest)
		removed := fleet.KindOf(err) == fleet.Corrupt || fleet.KindOf(err) == fleet.NotFound
		if firstErr == nil && !removed {
			firstErr = err
		}
	}
	return firstErr
}

func (s *Store) verify(d fleet.Digest) error {
	r, err := s.Get(d)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, r)
	return errors.Join(err, r.Close())
}

func (s *Store) removeDamaged(d fleet.Digest) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, ok := s.blobs[d]; ok { // otherwise another reader was first
		s.damage = Damage{Blobs: s.damage.Blobs + 1, Last: time.Now()}
	}
	return s.removeLocked(d)
}

// findLocked looks up a blob. It forgets one whose file is gone: "fleet doctor --repair" deletes damaged
// files while the agent runs.
func (s *Store) findLocked(d fleet.Digest) (_ *blob, found bool) {
	b, found := s.blobs[d]
	if !found {
		return nil, false
	}
	if _, err := s.root.Lstat(b.fileName(d)); errors.Is(err, fs.ErrNotExist) {
		_ = s.removeLocked(d) // there is no file left to remove
		return nil, false
	}
	return b, true
}

// fileName returns the name of the file that holds b, whose digest is d.
func (b *blob) fileName(d fleet.Digest) string {
	if b.pack != nil {
		return b.pack.name
	}
	return d.String()
}
