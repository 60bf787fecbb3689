package audit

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
	"fleet/raftfsm/state"
)

// catchUp is how long a check waits for this voter to apply the requested audit line.
const catchUp = 15 * time.Second

// CheckOn has a voter, which may be this one, check its files or sign a checkpoint. key is
// this voter's quorum key.
func (k *Maintainer) CheckOn(ctx context.Context, voter fleet.NodeID, key identity.PrivateKey, req *rpc.CheckAuditRequest) (*rpc.CheckAuditResponse, error) {
	if voter != k.host.ID() {
		return rpc.MethodCheckAudit.Call(ctx, k.host.QuorumRPC(), rpc.QuorumHost(voter), req)
	}
	if err := k.awaitLine(ctx, req.Head); err != nil {
		return nil, err
	}
	head := func() state.Audit { return k.host.Store().Audit() }
	if req.Export == (fleet.AuditRange{}) {
		return k.CheckFiles(ctx, req.Head, head, k.copiesOf)
	}
	point, err := k.Checkpoint(ctx, k.host.Store().Fleet().ID, head(), req.Export, req.Gaps)
	if err != nil {
		return nil, err
	}
	return &rpc.CheckAuditResponse{Signature: key.Sign(identity.UseAudit, point.Encode())}, nil
}

func (k *Maintainer) awaitLine(ctx context.Context, seq uint64) error {
	late := time.NewTimer(catchUp)
	defer late.Stop()
	for {
		store := k.host.Store()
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

// copiesOf fetches segment n from each of the other voters and passes it to the callback,
// until the callback returns true.
func (k *Maintainer) copiesOf(ctx context.Context, n uint64, enough func(text []byte) bool) {
	for _, voter := range k.host.OtherVoters() {
		resp, err := rpc.MethodAuditLines.Call(ctx, k.host.QuorumRPC(), rpc.QuorumHost(voter), &rpc.AuditLinesRequest{Segment: n})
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
	copies func(ctx context.Context, k uint64, enough func(text []byte) bool)) (*rpc.CheckAuditResponse, error) {
	resp, err := s.checkFiles(ctx, compared, current(), current, copies, nil)
	if err != nil {
		return nil, err
	}
	evidence, unrepaired := s.damage()
	if len(resp.Problems)+unrepaired > 0 {
		s.checkSoon()
	}
	for _, path := range evidence {
		addProblems(resp, path, evidenceProblems(path), true)
	}
	return resp, nil
}

// checkFiles verifies the files up to head, and calls repair, if not nil, for each damaged
// one. The last argument of repair is nil if there is no intact copy.
func (s *Store) checkFiles(ctx context.Context, compared uint64, head state.Audit, current func() state.Audit,
	copies func(ctx context.Context, k uint64, enough func(text []byte) bool),
	repair func(k uint64, f checkedFile, problems []fleet.AuditProblem, original *segment)) (*rpc.CheckAuditResponse, error) {
	resp := &rpc.CheckAuditResponse{}
	if err := s.Flush(); err != nil {
		return nil, fleet.Errorf(fleet.Unavailable, "the voter cannot write its audit trail: %w", err)
	}
	s.scan()
	var top uint64
	if head.Seq > 0 {
		top, _ = locate(head.Seq)
	}
	order := slices.DeleteFunc(s.Segments(), func(k uint64) bool { return k <= top }) // files beyond head are new or forged
	slices.Reverse(order)
	for k := top + 1; head.Seq > 0 && k > 0 && (k > top || FirstLine(k) > s.Start()); k-- {
		order = append(order, k-1)
	}
	want, known := head.Hash, true
	var absent fleet.AuditRange // the lines of the missing files that were reported last
	for _, k := range order {
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		f := s.readForCheck(k, head.Seq, current, repair != nil)
		if k > top {
			addProblems(resp, f.path, f.check(nil, nil).problems, false)
			continue
		}
		due := span{fleet.AuditRange{Last: min(head.Seq, FirstLine(k+1)-1)}, want, known}
		due.First = min(max(FirstLine(k), s.Start()), due.Last)
		c, lines, repairable := f.check([]span{due}, nil), parseSegment(k, f.text), false
		if len(c.problems) > 0 || f.err != nil {
			if FirstLine(k+1) <= s.Start() && k < top {
				break // it expired during the check
			}
			if lines, repairable = s.original(ctx, k, due, lines, copies); lines != nil {
				c = f.check([]span{due}, lines)
				c.before, c.known = PrevOf(lines.line(due.First))
			}
			if f.err != nil && !errors.Is(f.err, fs.ErrNotExist) {
				c.problems = append(c.problems, fleet.AuditProblem{Message: fmt.Sprintf("unreadable: %.200s", errors.Unwrap(f.err))})
			}
			if repair != nil {
				repair(k, f, c.problems, lines)
			}
		}
		if want, known = c.before, c.known; lines != nil && due.known && due.First <= compared && compared <= due.Last {
			resp.Hash = fleet.Sum(lines.line(compared))
		}
		switch last := len(resp.Problems) - 1; {
		case errors.Is(f.err, fs.ErrNotExist) && absent.First == due.Last+1 && resp.More == 0 && resp.Problems[last].Repairable == repairable:
			absent.First = due.First
			resp.Problems[last].File, resp.Problems[last].Message = f.path, fmt.Sprintf("missing: this file and later ones, with Seq %s", absent)
			continue
		case errors.Is(f.err, fs.ErrNotExist):
			absent = due.AuditRange
			c.problems = []fleet.AuditProblem{{Message: fmt.Sprintf("missing: the file with Seq %s", absent)}}
		}
		addProblems(resp, f.path, c.problems, repairable)
	}
	resp.First = s.Start()
	return resp, nil
}

func addProblems(resp *rpc.CheckAuditResponse, path string, problems []fleet.AuditProblem, repairable bool) {
	for _, p := range problems {
		if p.File, p.Repairable = path, repairable; len(resp.Problems) < maxProblems {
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

func (s *Store) readForCheck(k, head uint64, current func() state.Audit, allowTorn bool) (f checkedFile) {
	f.path, f.text, f.err = s.File(k)
	inMemory := s.inMemory(k)                                      // read memory before the state, because a line leaves memory only after the state has it
	if allowTorn && !s.file(k).compressed && inMemory.end() == 0 { // a crash may have left a partial last line
		f.text = f.text[:bytes.LastIndexByte(f.text, '\n')+1]
	}
	applied := current().Seq
	for newer := applied + SegmentLines; bytes.HasSuffix(f.text, []byte("\n")); {
		start := bytes.LastIndexByte(f.text[:len(f.text)-1], '\n') + 1
		line := f.text[start : len(f.text)-1]
		seq := SeqOf(line)
		if in, at := locate(seq); seq <= head || seq >= newer || in != k || seq > applied && !bytes.Equal(line, inMemory[at]) {
			break
		}
		f.text, newer = f.text[:start], seq
	}
	return f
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

type fileCheck struct {
	problems []fleet.AuditProblem
	before   fleet.Digest // the hash of the line before the file
	known    bool
}

func (f checkedFile) check(due []span, original *segment) (result fileCheck) {
	c := chain{spans: due}
	if original != nil {
		c.original = func(seq uint64, hash fleet.Digest) (same, known bool) {
			known = due[0].First <= seq && seq <= due[0].Last
			return known && hash == fleet.Sum(original.line(seq)), known
		}
	}
	for line := range bytes.Lines(f.text) {
		c.add(bytes.CutSuffix(line, []byte("\n")))
	}
	result.before, result.known = c.finish()
	result.problems = c.problems
	return result
}

// original returns the lines that a damaged file should hold, or nil. repairable is true if
// they all came from memory or from other voters, and none from the damaged file.
func (s *Store) original(ctx context.Context, k uint64, due span, own *segment,
	copies func(context.Context, uint64, func([]byte) bool)) (_ *segment, repairable bool) {
	if !due.known {
		return nil, false // there is no trusted hash to verify copies against
	}
	lines, first, last := new(segment), int(due.First-FirstLine(k)), int(due.Last-FirstLine(k))
	intactWith := func(more *segment) bool {
		lines.merge(more, last, due.hash, true)
		return lines.chained(first, last+1) && fleet.Sum(lines[last]) == due.hash
	}
	if repairable = intactWith(s.inMemory(k)); !repairable {
		copies(ctx, k, func(text []byte) bool {
			repairable = intactWith(parseSegment(k, text))
			return repairable
		})
	}
	if repairable || intactWith(own) {
		return lines, repairable
	}
	return nil, false
}
