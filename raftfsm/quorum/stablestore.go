package quorum

// This file wraps Raft's store for the current term and vote. Each value is stored with a checksum of
// its key and content at the end. Reads and writes run through a guard, which stops the voter after a
// disk error, a timeout or a checksum mismatch (see guard.go).

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"sync"

	"github.com/hashicorp/raft"
)

// stableStore adds checksums to Raft's current term and vote. Raft writes a vote as two keys,
// the term first. stableStore combines them into one record, to save a disk write during
// elections.
type stableStore struct {
	raft.StableStore
	guard *guard

	mu       sync.Mutex // guards the fields below
	voteTerm []byte     // buffered until Raft sets the candidate
}

// Raft's two vote keys, and the key of the combined record: an 8-byte term followed by the candidate.
var (
	keyVoteTerm      = []byte("LastVoteTerm")
	keyVoteCandidate = []byte("LastVoteCand")
	keyVote          = []byte("FleetVote")
)

// termSize is the size of the term in a combined vote record.
const termSize = 8

func (s *stableStore) Set(key, value []byte) error {
	switch {
	case bytes.Equal(key, keyVoteTerm):
		s.mu.Lock()
		defer s.mu.Unlock()
		s.voteTerm = bytes.Clone(value)
		return nil
	case bytes.Equal(key, keyVoteCandidate):
		s.mu.Lock()
		term := s.voteTerm
		s.mu.Unlock()
		if len(term) != termSize {
			return fmt.Errorf("write %s: the vote's term was not set first", key)
		}
		return s.set(keyVote, append(bytes.Clone(term), value...))
	}
	return s.set(key, value)
}

func (s *stableStore) set(key, value []byte) error {
	return s.guard.mustDo(fmt.Sprintf("write %s", key), func() error {
		summed := binary.BigEndian.AppendUint32(bytes.Clone(value), stableSum(key, value))
		return s.StableStore.Set(key, summed)
	})
}

func (s *stableStore) Get(key []byte) ([]byte, error) {
	isTerm := bytes.Equal(key, keyVoteTerm)
	isCandidate := bytes.Equal(key, keyVoteCandidate)
	if !isTerm && !isCandidate {
		return s.get(key)
	}

	vote, err := s.get(keyVote)
	switch {
	case err != nil:
		return nil, err
	case len(vote) < termSize:
		return nil, fmt.Errorf("read %s: %d bytes: %w", keyVote, len(vote), errCorrupt)
	case isTerm:
		return vote[:termSize:termSize], nil
	}
	return vote[termSize:], nil
}

func (s *stableStore) get(key []byte) (value []byte, err error) {
	err = s.guard.mustDo(fmt.Sprintf("read %s", key), func() error {
		got, err := s.StableStore.Get(key)
		if err != nil {
			return err
		}

		n := len(got) - crc32.Size
		if n < 0 || binary.BigEndian.Uint32(got[n:]) != stableSum(key, got[:n]) {
			return errCorrupt
		}
		value = got[:n:n]
		return nil
	})
	return value, err
}

func (s *stableStore) SetUint64(key []byte, value uint64) error {
	return s.Set(key, binary.BigEndian.AppendUint64(nil, value))
}

func (s *stableStore) GetUint64(key []byte) (uint64, error) {
	b, err := s.Get(key)
	if err != nil {
		return 0, err
	}
	if len(b) != 8 {
		return 0, fmt.Errorf("read %s: got %d bytes, expected 8: %w", key, len(b), errCorrupt)
	}
	return binary.BigEndian.Uint64(b), nil
}

func stableSum(key, value []byte) uint32 {
	sum := crc32.Update(0, castagnoli, key)
	return crc32.Update(sum, castagnoli, append([]byte{0}, value...))
}
