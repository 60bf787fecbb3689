package audit

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"

	"fleet/node/fleet"
	"fleet/node/protocol/auditformat"
	"fleet/raftfsm/state"
)

// This file verifies one file of the audit trail. The trail's lines are numbered from 1, and stored
// in segments of auditformat.SegmentLines lines, one file each. k is a segment's number.
//
// Each line contains the hash of the line before it. A trusted hash of a file's last line therefore
// verifies all of its lines, and yields the hash with which the previous file must end. A check
// starts with the hash of the head, the newest line in the replicated state at that time.

// A checkedFile is a file without the lines that were appended after the check began.
type checkedFile struct {
	path string
	text []byte
	err  error
}

// readForCheck reads the file of segment k, and drops the lines that were appended after head.
// The trail grows during a check, and the hash of head cannot verify later lines. If allowTorn is
// set, it also drops a partial last line.
func (s *Store) readForCheck(k, head uint64, current func() state.Audit, allowTorn bool) (f checkedFile) {
	f.path, f.text, f.err = s.File(k)

	// Read memory before the state, because a line leaves memory only after the state has it.
	inMemory := s.inMemory(k)
	onlyOnDisk := inMemory.end() == 0
	if allowTorn && !s.file(k).compressed && onlyOnDisk {
		// A crash may have left a partial last line.
		f.text = f.text[:bytes.LastIndexByte(f.text, '\n')+1]
	}
	applied := current().Seq

	f.text = trimAfterHead(f.text, k, head, applied, inMemory)
	return f
}

// trimAfterHead removes the lines after head from the end of the text of segment k. applied is the
// newest line in the replicated state. Anything unexpected stays, so that the check reports it.
func trimAfterHead(text []byte, k, head, applied uint64, inMemory *segment) []byte {
	// Walk backward, so the line numbers must decrease. The file can be ahead of the state, so the
	// first limit is a whole segment after it.
	following := applied + auditformat.SegmentLines // each dropped line must precede this one
	for bytes.HasSuffix(text, []byte("\n")) {
		end := len(text) - 1
		start := bytes.LastIndexByte(text[:end], '\n') + 1
		line := text[start:end]

		seq := auditformat.SeqOf(line)
		lineSegment, position := locate(seq)
		if seq <= head || seq >= following || lineSegment != k {
			break // not new, out of order, or in the wrong file
		}
		if seq > applied && !bytes.Equal(line, inMemory[position]) {
			break // the log has not produced this line
		}

		text = text[:start]
		following = seq
	}
	return text
}

// inMemory returns the lines of a segment that are in memory.
func (s *Store) inMemory(k uint64) *segment {
	s.mu.Lock()
	defer s.mu.Unlock()
	var lines segment
	if r := s.recent[k]; r != nil {
		lines = r.lines
	}
	return &lines
}

// A fileCheck is the result of checking one file.
type fileCheck struct {
	problems []fleet.AuditProblem
	before   fleet.Digest // the hash of the line before the file
	known    bool         // false if damage has made before unknown
}

// check verifies that the file holds exactly the expected lines. If original is not nil, expected
// must be a single span, and each of its lines is also compared with the original.
func (f checkedFile) check(expected []auditformat.Span, original *segment) (result fileCheck) {
	c := auditformat.Chain{Spans: expected}
	if original != nil {
		c.Original = func(seq uint64, hash fleet.Digest) (same, known bool) {
			if !expected[0].Contains(seq) {
				return false, false
			}
			return hash == fleet.Sum(original.line(seq)), true
		}
	}

	for line := range bytes.Lines(f.text) {
		content, complete := bytes.CutSuffix(line, []byte("\n"))
		c.Add(content, complete)
	}
	result.before, result.known = c.Finish()
	result.problems = c.Problems
	return result
}

// diagnose refines the result for a damaged file. The original lines, if not nil, show where the
// damage starts, and prove the hash of the line before the file.
func (f checkedFile) diagnose(result fileCheck, expected auditformat.Span, original *segment) fileCheck {
	if original != nil {
		result = f.check([]auditformat.Span{expected}, original)
		result.before, result.known = auditformat.PrevOf(original.line(expected.First))
	}
	if f.err != nil && !errors.Is(f.err, fs.ErrNotExist) {
		message := fmt.Sprintf("unreadable: %.200s", errors.Unwrap(f.err))
		result.problems = append(result.problems, fleet.AuditProblem{Message: message})
	}
	return result
}

// findOriginalLines returns the lines that a damaged file should hold, or nil. repairable is true if
// they all came from memory or from other voters, and none from the damaged file.
func (s *Store) findOriginalLines(ctx context.Context, k uint64, expected auditformat.Span, own *segment,
	copies copySource) (_ *segment, repairable bool) {
	if !expected.Known {
		return nil, false // there is no trusted hash to verify copies against
	}

	// Verified lines accumulate, so several incomplete copies can make an intact one.
	lines := new(segment)
	first := int(expected.First - FirstLine(k))
	last := int(expected.Last - FirstLine(k))
	mergeCopy := func(more *segment) (intact bool) {
		lines.merge(more, last, expected.Hash, expected.Known)
		return lines.chained(first, last+1) && fleet.Sum(lines[last]) == expected.Hash
	}

	if mergeCopy(s.inMemory(k)) {
		return lines, true
	}

	intact := false
	copies(ctx, k, func(text []byte) bool {
		intact = mergeCopy(parseSegment(k, text))
		return intact
	})
	if intact {
		return lines, true
	}

	// As a last resort, use the damaged file's own lines, which the hashes verify like any others.
	if mergeCopy(own) {
		return lines, false
	}
	return nil, false
}
