package audit

import (
	"bufio"
	"cmp"
	"io"
	"os"
	"sync"

	"fleet/node/fleet"
	"fleet/node/protocol/auditformat"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Import fills a new store with the audit lines that the write callback produces, up to head.
// Lines before the first imported one count as deleted. Imported lines are verified later,
// when they are read.
func (s *Store) Import(head state.Audit, write func(io.Writer) error) error {
	if err := os.Mkdir(s.dir, 0o700); err != nil {
		return err
	}

	from, to := io.Pipe()
	var wg sync.WaitGroup
	wg.Go(func() { to.CloseWithError(write(to)) })
	defer wg.Wait()
	defer from.Close() //nolint:errcheck // never fails

	first := head.Seq + 1
	var last uint64
	lines := bufio.NewScanner(from)
	lines.Buffer(nil, entry.MaxLine+1)
	for lines.Scan() {
		seq := auditformat.SeqOf(lines.Bytes())
		if seq <= last {
			// A read error can truncate the last line, and is then the real cause.
			if err := lines.Err(); err != nil {
				return err
			}
			return fleet.Errorf(fleet.Corrupt, "the line after Seq %d is invalid or out of order", last)
		}

		// Flush after each segment, because Append drops lines when too many wait in memory.
		current, _ := locate(seq)
		previous, _ := locate(last)
		if current != previous {
			if err := s.Flush(); err != nil {
				return err
			}
		}

		first = min(first, seq)
		last = seq
		if seq <= head.Seq {
			s.Append(seq, []byte(lines.Text()))
		}
	}

	flushErr := s.Flush()
	startErr := s.StartAt(first)
	return cmp.Or(lines.Err(), flushErr, startErr)
}
