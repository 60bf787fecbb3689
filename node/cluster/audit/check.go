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
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/auditformat"
	"fleet/raftfsm/state"
)

// catchUp is how long a check waits for this voter to apply the requested audit line.
const catchUp = 15 * time.Second

// A copySource passes other voters' copies of segment k to the callback, until it returns true.
type copySource func(ctx context.Context, k uint64, enough func(text []byte) bool)

// A repairFunc handles the damaged file of segment k. original is nil if there is no intact copy.
type repairFunc func(k uint64, f checkedFile, problems []fleet.AuditProblem, original *segment)

// CheckOn has a voter, which may be this one, check its files or sign a checkpoint. key is
// this voter's quorum key.
func (m *Maintainer) CheckOn(ctx context.Context, voter fleet.NodeID, key identity.PrivateKey,
	req *rpc.CheckAuditRequest) (*rpc.CheckAuditResponse, error) {
	if voter != m.host.ID() {
		return rpc.MethodCheckAudit.Call(ctx, m.host.QuorumRPC(), rpc.QuorumHost(voter), req)
	}
	if err := m.awaitLine(ctx, req.Head); err != nil {
		return nil, err
	}

	head := func() state.Audit { return m.host.Store().Audit() }
	wantsCheckpoint := req.Export != (fleet.AuditRange{})
	if !wantsCheckpoint {
		return m.CheckFiles(ctx, req.Head, head, m.fetchSegmentCopies)
	}

	point, err := m.Checkpoint(ctx, m.host.Store().Fleet().ID, head(), req.Export, req.Gaps)
	if err != nil {
		return nil, err
	}
	return &rpc.CheckAuditResponse{Signature: key.Sign(identity.UseAudit, point.Encode())}, nil
}

// awaitLine waits up to catchUp for the replicated state to reach line seq.
func (m *Maintainer) awaitLine(ctx context.Context, seq uint64) error {
	late := time.NewTimer(catchUp)
	defer late.Stop()

	for {
		store := m.host.Store()
		grown := store.WatchAudit()
		if store.Audit().Seq >= seq {
			return nil
		}

		select {
		case <-grown:
		case <-store.Abandoned():
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-late.C:
			return fleet.Errorf(fleet.Unavailable, "the voter's log is behind: it has audit line %d of %d", store.Audit().Seq, seq)
		}
	}
}

// fetchSegmentCopies fetches segment n from each of the other voters and passes it to the callback,
// until the callback returns true.
func (m *Maintainer) fetchSegmentCopies(ctx context.Context, n uint64, enough func(text []byte) bool) {
	for _, voter := range m.host.OtherVoters() {
		resp, err := rpc.MethodAuditLines.Call(ctx, m.host.QuorumRPC(), rpc.QuorumHost(voter), &rpc.AuditLinesRequest{Segment: n})
		if err == nil && enough(resp.Lines) {
			return
		}
	}
}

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
	expected := auditformat.Span{Hash: c.lastHash, Known: c.hashKnown}
	expected.Last = min(c.head.Seq, FirstLine(k+1)-1)
	firstRetained := max(FirstLine(k), c.store.Start())
	expected.First = min(firstRetained, expected.Last)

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
	c.lastHash, c.hashKnown = result.before, result.known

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

// missingFiles reports a run of adjacent missing files as one problem.
type missingFiles struct {
	run fleet.AuditRange // the lines of the run that was reported last
}

// report adds a missing file to resp. Files must be reported newest first.
func (m *missingFiles) report(resp *rpc.CheckAuditResponse, path string, lines fleet.AuditRange, repairable bool) {
	// Once resp is full, its last problem may not be that of the run.
	adjoinsRun := m.run.First == lines.Last+1
	if adjoinsRun && resp.More == 0 {
		last := &resp.Problems[len(resp.Problems)-1]
		if last.Repairable == repairable {
			m.run.First = lines.First
			last.File = path
			last.Message = fmt.Sprintf("missing: this file and later ones, with Seq %s", m.run)
			return
		}
	}

	m.run = lines
	problem := fleet.AuditProblem{Message: fmt.Sprintf("missing: the file with Seq %s", lines)}
	addProblems(resp, path, []fleet.AuditProblem{problem}, repairable)
}

// addProblems adds the problems of a file to resp. Those over the limit are only counted.
func addProblems(resp *rpc.CheckAuditResponse, path string, problems []fleet.AuditProblem, repairable bool) {
	for _, p := range problems {
		p.File = path
		p.Repairable = repairable
		if len(resp.Problems) < auditformat.MaxProblems {
			resp.Problems = append(resp.Problems, p)
		} else {
			resp.More++
		}
	}
}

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
	if allowTorn && !s.file(k).compressed && inMemory.end() == 0 {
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

// check verifies that the file holds exactly the expected lines. original may be nil.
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

	if mergeCopy(own) {
		return lines, false
	}
	return nil, false
}
