package auditformat

// Every audit line has a sequence number (Seq) and the hash of the line before it. A trusted hash of
// the last line therefore proves all earlier ones. This file also determines what was damaged, in
// two passes:
//
//  1. Add reads the file forward, and cuts it into pieces wherever the chain breaks.
//  2. Finish walks backward from the trusted hash, and looks for the piece with each expected line.
//     Lines without a piece were removed, and pieces that are left over were inserted.
//
// For example, if line 5 of 9 is edited, the pieces are 1-5 and 6-9. The trusted hash proves 6-9.
// Line 6 then gives the original hash of line 5, which the first piece does not end with.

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

const (
	noSeq   = 0  // the Seq of text that is not an audit line
	noPiece = -1 // the index of a piece that was not found
)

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
	fleet.AuditRange              // noSeq for text that is not an audit line
	line             int          // the line number at which it starts in the file
	lines            int          // its length
	prev             fleet.Digest // the hash that its first line claims for the line before
	hash             fleet.Digest // the hash of its last line
	cut              bool         // the text is a truncated audit line
	used             bool         // verifySpan has accounted for it

	// Chain.Original knows only some lines, so it narrows the first edit down to a range: after
	// lastGood, and no later than firstBad. firstBad is noSeq if it has found no edit.
	lastGood, firstBad uint64
}

func (p *piece) lineOf(seq uint64) int { return p.line + int(seq-p.First) }

// isStray reports whether p is unused, and is either other text or a single audit line.
func (p *piece) isStray() bool {
	if p.used {
		return false
	}
	return p.First == noSeq || p.lines == 1
}

// Add takes the next line of the file, without its line feed. complete is false if a missing line
// feed shows that the line was cut off.
func (c *Chain) Add(line []byte, complete bool) {
	c.line++
	seq := SeqOf(line)
	prev, ok := PrevOf(line)
	if !ok || !complete {
		seq = noSeq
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
			lastGood:   seq - 1,
			cut:        isTruncated(line, complete),
		})
		p = &c.pieces[len(c.pieces)-1]
	}
	p.lines++
	p.Last = seq
	p.hash = fleet.Sum(line)

	// Only the first altered line matters, because it changes the hashes of all later ones.
	if seq == noSeq || p.firstBad != noSeq || c.Original == nil {
		return
	}
	if same, known := c.Original(seq, p.hash); same {
		p.lastGood = seq
	} else if known {
		p.firstBad = seq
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

// continues reports whether a line extends p.
func (c *Chain) continues(p *piece, seq uint64, prev fleet.Digest) bool {
	if seq == noSeq || p.First == noSeq {
		// Other text never shares a piece with audit lines.
		return seq == noSeq && p.First == noSeq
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

func (c *Chain) reportRemoved(line int, lost fleet.AuditRange, where string) {
	message := fmt.Sprintf("%sSeq %s is missing %s", fleet.ReasonLinesRemoved, lost, where)
	c.Problems = append(c.Problems, fleet.AuditProblem{Line: line, Message: message, Removed: true})
}

// Finish fills in Problems. It returns the hash of the line before the first span, if the file
// proves it.
func (c *Chain) Finish() (before fleet.Digest, known bool) {
	if c.overflow {
		// Every piece but the first starts at a break, and the message names one of those.
		const otherBreaks = maxPieces - 2
		firstBreak := c.pieces[1].line
		c.report(firstBreak, "damaged throughout: the chain breaks here and in over %d other places", otherBreaks)
		return before, false
	}

	// The walk starts past the last piece. It ends with the first span, whose result is returned.
	position := len(c.pieces)
	for _, span := range slices.Backward(c.Spans) {
		var preceding expectedLine
		preceding, position = c.verifySpan(span, position)
		before = preceding.hash
		known = preceding.known && preceding.proven
	}

	for _, p := range c.pieces {
		switch {
		case p.used: // verifySpan has reported its problems
		case p.First == noSeq:
			c.report(p.line, "inserted: text that is not an audit line")
		default:
			c.report(p.line, "inserted: Seq %s does not belong here", p.AuditRange)
		}
	}

	slices.SortStableFunc(c.Problems, func(a, b fleet.AuditProblem) int { return cmp.Compare(a.Line, b.Line) })
	return before, known
}

// verifySpan walks a span backward, and reports its problems. position is the index of the piece that
// was visited last; in an intact file, the next one to visit is right before it. It returns what
// the file claims about the line before the span, and the position that it has reached.
func (c *Chain) verifySpan(s Span, position int) (preceding expectedLine, reached int) {
	want := expectedLine{seq: s.Last, hash: s.Hash, known: s.Known, proven: true}
	for want.seq >= s.First {
		i := c.find(s, want, position)
		if i == noPiece || c.pieces[i].Last < want.seq {
			// No piece has the line. Skip back to the end of the closest piece, or out of the span.
			lost := fleet.AuditRange{First: s.First, Last: want.seq}
			if i != noPiece {
				lost.First = c.pieces[i].Last + 1
			}
			c.reportLost(lost, i, position)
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
		if i > position {
			c.reportReordered(p, &c.pieces[position])
		}

		intact := c.reportEdits(p, want)
		want = expectedLine{seq: p.First - 1, hash: p.prev, known: true, proven: intact}
		position = i
	}
	return want, position
}

// reportReordered reports that p comes after its successor in the file. Either piece could have
// moved, so it blames the shorter one.
func (c *Chain) reportReordered(p, successor *piece) {
	moved := p
	if successor.lines < p.lines {
		moved = successor
	}
	c.report(moved.line, "reordered: Seq %s is out of place", moved.AuditRange)
}

// An expectedLine is the line that verifySpan looks for next.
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
	differs := want.known && p.hash != want.hash       // according to the next line, or to the span
	edited := p.firstBad != noSeq && p.firstBad <= seq // according to Chain.Original

	switch {
	case edited && p.firstBad < seq:
		// The piece continues past an edited line, so the later hashes were forged to match.
		suspects := fleet.AuditRange{First: p.lastGood + 1, Last: p.firstBad}
		c.report(p.lineOf(suspects.First), "edited: the first change is at Seq %s, and the chain was recomputed up to Seq %d",
			suspects, seq)
	case edited, differs && want.proven:
		c.report(p.lineOf(seq), "edited: Seq %d does not match its hash", seq)
	case differs && p.lastGood != seq:
		// The expected hash may itself be wrong, and Chain.Original has not confirmed this line.
		c.report(p.lineOf(seq), "possibly edited: Seq %d does not match the hash in the next line, which was edited", seq)
	}
	return !edited && !differs
}

// find returns the index of the span's unused piece that best fits the expected line, or noPiece.
// In order of preference, that piece:
//
//  1. ends with exactly that line and hash;
//  2. has that Seq, and is the closest one before position;
//  3. has that Seq elsewhere, or else ends closest before it.
func (c *Chain) find(s Span, want expectedLine, position int) int {
	best := noPiece
	for i := range c.pieces {
		p := &c.pieces[i]
		if p.used || p.First < s.First || p.First > want.seq {
			continue
		}
		if p.Last == want.seq && p.hash == want.hash {
			return i
		}

		endsCloser := best == noPiece || min(p.Last, want.seq) > c.pieces[best].Last
		holdsInOrder := p.Last >= want.seq && i < position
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
		c.reportRemoved(c.line+1, lost, "at the end of the file")
	} else {
		c.reportRemoved(c.pieces[after].line, lost, "before this line")
	}
}
