package quorum

// This file wraps Raft's log store. Every operation runs through a guard, which stops the voter after
// a disk error, a timeout or a checksum mismatch (see guard.go).

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/hashicorp/raft"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// logStore adds a checksum to each entry, because bbolt has none for data pages. Each host
// computes it locally and stores it as the last four bytes of Extensions.
type logStore struct {
	raft.LogStore
	guard *guard
}

func (s *logStore) FirstIndex() (i uint64, err error) {
	err = s.guard.do("first log index", func() error {
		i, err = s.LogStore.FirstIndex()
		return err
	})
	return i, err
}

func (s *logStore) LastIndex() (i uint64, err error) {
	err = s.guard.do("last log index", func() error {
		i, err = s.LogStore.LastIndex()
		return err
	})
	return i, err
}

func (s *logStore) GetLog(index uint64, l *raft.Log) error {
	return s.guard.mustDo(fmt.Sprintf("read log entry %d", index), func() error {
		var got raft.Log
		if err := s.LogStore.GetLog(index, &got); err != nil {
			return err
		}

		// Remove the checksum, so that Raft gets back the Extensions that it stored.
		n := len(got.Extensions) - crc32.Size
		if n < 0 {
			return fmt.Errorf("missing checksum: %w", errCorrupt)
		}
		sum := binary.BigEndian.Uint32(got.Extensions[n:])
		got.Extensions = got.Extensions[:n:n]
		if n == 0 {
			got.Extensions = nil
		}

		if got.Index != index || sum != logSum(&got) {
			return errCorrupt
		}
		*l = got
		return nil
	})
}

func (s *logStore) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

func (s *logStore) StoreLogs(logs []*raft.Log) error {
	return s.guard.do("write log entries", func() error {
		summed := make([]*raft.Log, len(logs))
		for i, l := range logs {
			c := *l // copy, because Raft keeps using the original
			c.Extensions = binary.BigEndian.AppendUint32(bytes.Clone(l.Extensions), logSum(l))
			summed[i] = &c
		}
		return s.LogStore.StoreLogs(summed)
	})
}

func (s *logStore) DeleteRange(min, max uint64) error {
	return s.guard.do("delete log entries", func() error { return s.LogStore.DeleteRange(min, max) })
}

// logSum returns the checksum of all stored fields of an entry.
func logSum(l *raft.Log) uint32 {
	head := make([]byte, 0, 64)
	head = binary.BigEndian.AppendUint64(head, l.Index)
	head = binary.BigEndian.AppendUint64(head, l.Term)
	head = append(head, byte(l.Type))
	head = binary.BigEndian.AppendUint64(head, uint64(l.AppendedAt.Unix()))
	head = binary.BigEndian.AppendUint32(head, uint32(l.AppendedAt.Nanosecond()))
	head = binary.BigEndian.AppendUint64(head, uint64(len(l.Data)))

	sum := crc32.Update(0, castagnoli, head)
	sum = crc32.Update(sum, castagnoli, l.Data)
	return crc32.Update(sum, castagnoli, l.Extensions)
}
