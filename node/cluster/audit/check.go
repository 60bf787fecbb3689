package audit

// This file detects changes to a voter's audit files. The lines of the trail are numbered from 1,
// and stored in segments of auditformat.SegmentLines lines, one file each. k is a segment's number.
//
// Each line contains the hash of the line before it. That alone proves nothing, because an intruder
// who edits a line can recompute all later hashes. But the hash of the newest line, the head, is in
// the replicated state. A check therefore starts there and works backwards.
//
// A recomputed chain shows only that a file ends with the wrong hash. To name the line that was
// edited, the check needs the original lines, which it gets from memory or from other voters.

import (
	"context"
	"errors"
	"io/fs"
	"slices"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/auditformat"
	"fleet/raftfsm/state"
)

// A copySource passes other voters' copies of segment k to the callback, until it returns true.
type copySource func(ctx context.Context, k uint64, enough func(text []byte) bool)

// A repairFunc handles the damaged file of segment k. original is nil if there is no intact copy.
type repairFunc func(k uint64, f checkedFile, problems []fleet.AuditProblem, original *segment)

// CheckFiles verifies the files on disk, newest first, against the last hash in the replicated
// state. It compares a damaged file with other voters' copies, to find where a recomputed
// chain starts. The argument compared is the number of a line whose hash to include in the
// response.
func (s *Store) CheckFiles(ctx context.Context, compared uint64, current func() state.Audit,
	copies copySource) (*rpc.CheckAuditResponse, error) {
	resp, err := s.checkFiles(ctx, checkOptions{head: current(), current: current, copies: copies, compared: compared})
	if err != nil {
		return nil, err
	}

	// A repair must not hide tampering, so it keeps the damaged file as evidence, which is reported too.
	evidence, unrepaired := s.damage()
	if len(resp.Problems) > 0 || unrepaired > 0 {
		s.checkSoon()
	}
	for _, path := range evidence {
		const repairable = true // evidence is kept only when a file is replaced
		addProblems(resp, path, evidenceProblems(path), repairable)
	}
	return resp, nil
}

// checkOptions configures checkFiles.
type checkOptions struct {
	head     state.Audit        // the last line to verify, and its trusted hash
	current  func() state.Audit // returns the newest line, since the trail grows during the check
	copies   copySource
	compared uint64     // the line whose hash to include in the response, or 0
	repair   repairFunc // called for each damaged file; may be nil
}

// checkFiles verifies the files up to o.head.
func (s *Store) checkFiles(ctx context.Context, o checkOptions) (*rpc.CheckAuditResponse, error) {
	if err := s.Flush(); err != nil {
		return nil, fleet.Errorf(fleet.Unavailable, "the voter cannot write its audit trail: %w", err)
	}
	s.scan()

	c := &trailCheck{checkOptions: o, store: s, resp: &rpc.CheckAuditResponse{}, lastHash: o.head.Hash, hashKnown: true}
	if o.head.Seq > 0 {
		c.headSegment, _ = locate(o.head.Seq)
	}

	allowTorn := o.repair != nil // a partial last line is no reason to replace a file
	for _, k := range s.segmentsToCheck(o.head.Seq, c.headSegment) {
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}

		f := s.readForCheck(k, o.head.Seq, o.current, allowTorn)
		if k > c.headSegment {
			c.checkAfterHead(f)
			continue
		}
		if expired := c.checkSegment(ctx, k, f); expired {
			break // all older segments have expired too
		}
	}

	c.resp.First = s.Start()
	return c.resp, nil
}

// A trailCheck is one pass over the files, newest first. Only the hash in the replicated state is
// trusted. Each file then proves the last hash of the file before it.
type trailCheck struct {
	checkOptions
	store       *Store
	headSegment uint64

	lastHash  fleet.Digest // the hash that the last line of the next older file must have
	hashKnown bool         // false if damage has made lastHash unknown

	resp    *rpc.CheckAuditResponse
	missing missingFiles
}

// checkAfterHead reports all text in a file that follows the head's. readForCheck has dropped the
// new lines, so any text that remains does not belong there.
func (c *trailCheck) checkAfterHead(f checkedFile) {
	const repairable = false
	var noLines []auditformat.Span
	addProblems(c.resp, f.path, f.check(noLines, nil).problems, repairable)
}

// checkSegment verifies the file of segment k, and adds its problems to the response. If the
// segment has expired during the check, it adds none and returns true.
func (c *trailCheck) checkSegment(ctx context.Context, k uint64, f checkedFile) (expired bool) {
	expected := c.expectedLines(k)
	result := f.check([]auditformat.Span{expected}, nil)
	lines := parseSegment(k, f.text)

	// For a damaged file, continue with the original lines, so that older files can be verified.
	repairable := false
	if len(result.problems) > 0 || f.err != nil {
		noLongerRetained := FirstLine(k+1) <= c.store.Start()
		if noLongerRetained && k < c.headSegment {
			return true
		}
		lines, repairable = c.store.findOriginalLines(ctx, k, expected, lines, c.copies)
		result = f.diagnose(result, expected, lines)
		if c.repair != nil {
			c.repair(k, f, result.problems, lines)
		}
	}

	// The first line of this file has the hash with which the next older file must end.
	c.lastHash, c.hashKnown = result.before, result.known

	// The caller can ask for the hash of one line. Report it only if a trusted hash covers that line.
	verified := lines != nil && expected.Known
	if verified && expected.Contains(c.compared) {
		c.resp.Hash = fleet.Sum(lines.line(c.compared))
	}

	if errors.Is(f.err, fs.ErrNotExist) {
		c.missing.report(c.resp, f.path, expected.AuditRange, repairable)
	} else {
		addProblems(c.resp, f.path, result.problems, repairable)
	}
	return false
}

// expectedLines returns the lines that the file of segment k must hold, and the hash of the last one.
// The newest segment ends early, at the head. The oldest may start late, at the first retained line.
func (c *trailCheck) expectedLines(k uint64) auditformat.Span {
	expected := auditformat.Span{Hash: c.lastHash, Known: c.hashKnown}
	expected.Last = min(c.head.Seq, FirstLine(k+1)-1)
	firstRetained := max(FirstLine(k), c.store.Start())
	expected.First = min(firstRetained, expected.Last)
	return expected
}

// segmentsToCheck returns the segments to check, newest first: those after headSegment, which are new
// or forged, and then all that this voter retains, whether or not their files exist.
func (s *Store) segmentsToCheck(head, headSegment uint64) []uint64 {
	order := slices.DeleteFunc(s.Segments(), func(k uint64) bool { return k <= headSegment })
	slices.Reverse(order)
	if head == 0 {
		return order
	}

	order = append(order, headSegment)
	for k := headSegment; k > 0 && FirstLine(k) > s.Start(); k-- {
		order = append(order, k-1)
	}
	return order
}
