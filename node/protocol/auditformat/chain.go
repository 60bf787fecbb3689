package auditformat

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"fleet/node/fleet"
)

// MaxProblems limits the problems that are reported per voter or export.
const MaxProblems = 100

// maxPieces bounds the memory for a file that is damaged throughout.
const maxPieces = 2 * SegmentLines

// A Span is a range of lines that a file must hold.
type Span struct {
	fleet.AuditRange
	Hash  fleet.Digest // of the last line
	Known bool         // Hash is set
}

// Contains reports whether line seq is in the span.
func (s Span) Contains(seq uint64) bool { return s.First <= seq && seq <= s.Last }

// A Chain locates damage in one file. It collapses each run of lines with an unbroken hash
// chain into one piece, so an intact file of any size needs only one piece per span.
type Chain struct {
	Spans []Span // ascending

	// Original reports whether a line still has its original hash, if that hash is known. The span
	// hashes detect a forged, recomputed chain; this function only finds the line at which the
	// forgery starts.
	Original func(seq uint64, hash fleet.Digest) (same, known bool)

	Problems []fleet.AuditProblem // complete after Finish

	line     int // the number of the last line that was added
	pieces   []piece
	overflow bool
}

// A piece is a run of chained audit lines, or a run of other text.
type piece struct {
	fleet.AuditRange              // zero for text that is not an audit line
	line, lines      int          // where it starts in the file, and its length
	prev             fleet.Digest // the hash that its first line claims for the line before
	hash             fleet.Digest // the hash of its last line
	good, bad        uint64       // the first altered line is in the range (good, bad]; bad is 0 if none is known
	cut              bool         // the text is a truncated audit line
	used             bool         // follow has accounted for it
}

func (p *piece) lineOf(seq uint64) int { return p.line + int(seq-p.First) }

// isStray reports whether p is unused, and is either other text or a single audit line.
func (p *piece) isStray() bool {
	if p.used {
		return false
	}
	return p.First == 0 || p.lines == 1
}

// Add takes the next line of the file, without its line feed.
func (c *Chain) Add(line []byte, complete bool) {
	c.line++
	seq := SeqOf(line)
	prev, ok := PrevOf(line)
	if !ok || !complete {
		seq = 0
	}

	p := c.openPiece()
	if p == nil || !c.continues(p, seq, prev) {
		if len(c.pieces) == maxPieces {
			c.overflow = true
			return
		}
		c.pieces = append(c.pieces, piece{
			AuditRange: fleet.AuditRange{First: seq},
			line:       c.line,
			prev:       prev,
			good:       seq - 1,
			cut:        isTruncated(line, complete),
		})
		p = &c.pieces[len(c.pieces)-1]
	}
	p.lines++
	p.Last = seq
	p.hash = fleet.Sum(line)

	// Only the first altered line matters, because it changes the hashes of all later ones.
	if seq == 0 || p.bad != 0 || c.Original == nil {
		return
	}
	if same, known := c.Original(seq, p.hash); same {
		p.good = seq
	} else if known {
		p.bad = seq
	}
}

// openPiece returns the piece that ends right before the current line, or nil.
func (c *Chain) openPiece() *piece {
	if len(c.pieces) == 0 {
		return nil
	}
	p := &c.pieces[len(c.pieces)-1]
	if p.line+p.lines != c.line {
		return nil
	}
	return p
}

// continues reports whether a line extends p. seq is 0 for text that is not an audit line.
func (c *Chain) continues(p *piece, seq uint64, prev fleet.Digest) bool {
	if seq == 0 || p.First == 0 {
		// Other text never shares a piece with audit lines.
		return seq == 0 && p.First == 0
	}

	// Spans are verified separately, so no piece crosses the edge of one.
	atEdge := slices.ContainsFunc(c.Spans, func(s Span) bool { return seq == s.First || seq == s.Last+1 })
	return !atEdge && seq == p.Last+1 && prev == p.hash
}

// isTruncated reports whether a line starts like an audit line, but does not end like one.
func isTruncated(line []byte, complete bool) bool {
	const opening = `{"Seq":`
	start := line[:min(len(line), len(opening))]
	if len(start) == 0 || !bytes.HasPrefix([]byte(opening), start) {
		return false
	}
	return !complete || !bytes.HasSuffix(line, []byte(`"}`))
}

func (c *Chain) report(line int, format string, args ...any) {
	c.Problems = append(c.Problems, fleet.AuditProblem{Line: line, Message: fmt.Sprintf(format, args...)})
}

// Finish fills in Problems. It returns the hash of the line before the first span, if the file
// proves it.
func (c *Chain) Finish() (before fleet.Digest, known bool) {
	if c.overflow {
		c.report(c.pieces[1].line, "damaged throughout: the chain breaks here and in over %d other places", maxPieces-2)
		return before, false
	}

	after := len(c.pieces)
	for _, s := range slices.Backward(c.Spans) {
		before, known, after = c.follow(s, after)
	}

	for _, p := range c.pieces {
		switch {
		case p.used: // follow has reported its problems
		case p.First == 0:
			c.report(p.line, "inserted: text that is not an audit line")
		default:
			c.report(p.line, "inserted: Seq %s does not belong here", p.AuditRange)
		}
	}

	slices.SortStableFunc(c.Problems, func(a, b fleet.AuditProblem) int { return cmp.Compare(a.Line, b.Line) })
	return before, known
}

// follow verifies a span backward, because each line contains the hash of the previous one.
// The argument after is the index of the piece that follows the span. It returns the hash of the
// line before the span, whether the file proves that hash, and the value of after for the previous span.
func (c *Chain) follow(s Span, after int) (_ fleet.Digest, proven bool, first int) {
	want := expectedLine{seq: s.Last, hash: s.Hash, known: s.Known, proven: true}
	for want.seq >= s.First {
		i := c.find(s.First, want.seq, want.hash, after)
		if i < 0 || c.pieces[i].Last < want.seq {
			// No piece has the line. Skip back to the end of the closest piece, or out of the span.
			lost := fleet.AuditRange{First: s.First, Last: want.seq}
			if i >= 0 {
				lost.First = c.pieces[i].Last + 1
			}
			c.reportLost(lost, i, after)
			want.seq = lost.First - 1
			want.known = false
			continue
		}

		p := &c.pieces[i]
		p.used = true
		if p.Last > want.seq {
			repeated := fleet.AuditRange{First: want.seq + 1, Last: p.Last}
			c.report(p.lineOf(repeated.First), "inserted: Seq %s appears twice", repeated)
			want.known = false // p.hash belongs to a later line, so it cannot be compared
		}
		if i > after {
			// Either piece could have moved. Report the shorter one.
			moved := p
			if c.pieces[after].lines < p.lines {
				moved = &c.pieces[after]
			}
			c.report(moved.line, "reordered: Seq %s is out of place", moved.AuditRange)
		}

		intact := c.reportEdits(p, want)
		want = expectedLine{seq: p.First - 1, hash: p.prev, known: true, proven: intact}
		after = i
	}
	return want.hash, want.known && want.proven, after
}

// An expectedLine is the line that follow looks for next.
type expectedLine struct {
	seq    uint64
	hash   fleet.Digest
	known  bool // hash can be compared
	proven bool // hash does not come from an edited line
}

// reportEdits reports the edits in a piece up to the expected line. It returns true if the piece
// shows no sign of any.
func (c *Chain) reportEdits(p *piece, want expectedLine) (intact bool) {
	seq := want.seq
	differs := want.known && p.hash != want.hash // according to the next line, or to the span
	edited := p.bad != 0 && p.bad <= seq         // according to Chain.Original

	switch {
	case edited && p.bad < seq:
		c.report(p.lineOf(p.good+1), "edited: the first change is at Seq %s, and the chain was recomputed up to Seq %d",
			fleet.AuditRange{First: p.good + 1, Last: p.bad}, seq)
	case edited, differs && want.proven:
		c.report(p.lineOf(seq), "edited: Seq %d does not match its hash", seq)
	case differs && p.good != seq:
		c.report(p.lineOf(seq), "possibly edited: Seq %d does not match the hash in the next line, which was edited", seq)
	}
	return !edited && !differs
}

// find returns the unused piece that holds line seq or else ends closest before it, or -1.
func (c *Chain) find(first, seq uint64, want fleet.Digest, after int) int {
	best := -1
	for i := range c.pieces {
		p := &c.pieces[i]
		if p.used || p.First < first || p.First > seq {
			continue
		}
		if p.Last == seq && p.hash == want {
			return i
		}

		endsCloser := best < 0 || min(p.Last, seq) > c.pieces[best].Last
		holdsInOrder := p.Last >= seq && i < after
		if endsCloser || holdsInOrder {
			best = i
		}
	}
	return best
}

// reportLost reports a range of missing lines that belongs between the pieces at the indexes
// before and after.
func (c *Chain) reportLost(lost fleet.AuditRange, before, after int) {
	// Stray text in the place of the missing lines is reported as what is left of them.
	if i := after - 1; i >= 0 && i != before && c.pieces[i].isStray() {
		p := &c.pieces[i]
		p.used = true
		if p.cut {
			c.report(p.line, "truncated: Seq %s is incomplete", lost)
		} else {
			c.report(p.line, "edited: this should be Seq %s", lost)
		}
		return
	}

	if after == len(c.pieces) {
		c.report(c.line+1, fleet.ReasonLinesRemoved+"Seq %s is missing at the end of the file", lost)
	} else {
		c.report(c.pieces[after].line, fleet.ReasonLinesRemoved+"Seq %s is missing before this line", lost)
	}
}
