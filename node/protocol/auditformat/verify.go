package auditformat

// An export is a signed checkpoint on its first line, followed by audit lines. Each audit line has
// the hash of the one before it, and the checkpoint has the hash of the last. This file decodes an
// export and verifies its checkpoint. It leaves the hashes of the lines to a Chain.

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/savedtext"
)

// MaxExportLine is the size of the longest line of an export, which is the checkpoint.
const MaxExportLine = 256 << 10

// gzipMagic is the start of a gzip file.
const gzipMagic = "\x1f\x8b"

// An ExportReport describes an export. Anyone can create a fleet and sign an export, so it
// proves nothing until FleetId is compared with a known one.
type ExportReport struct {
	FleetId fleet.ID           `json:"FleetId,omitempty"` // empty without a valid checkpoint
	Signers []fleet.NodeID     `json:"Signers,omitempty"`
	Seq     fleet.AuditRange   `json:"Seq,omitzero"`
	Gaps    []fleet.AuditRange `json:"Gaps,omitempty"` // declared by the signers
	Lines   int                `json:"Lines"`
	From    string             `json:"From,omitempty"`  // the time of the first line
	To      string             `json:"To,omitempty"`    // the time of the last line
	Epoch   uint32             `json:"Epoch,omitempty"` // the epoch of the last line; set after a restore

	// Trust names the signers' keys. Former voters can still sign under an old version of it, so
	// compare it with the oldest version that you accept.
	Trust *identity.Trust `json:"-"`

	UTF16        bool                 `json:"UTF16,omitempty"` // the file was converted, which can change its text
	Problems     []fleet.AuditProblem `json:"Problems,omitempty"`
	MoreProblems int                  `json:"MoreProblems,omitempty"`
}

// VerifyExport reads an export in bounded memory. It accepts gzip, UTF-16, a byte order mark,
// CRLF and blank lines. Damage is in the report; an error means that r could not be read.
func VerifyExport(r io.Reader) (*ExportReport, error) {
	report := new(ExportReport)
	in, err := decodeExport(r, report)
	if err != nil {
		return nil, err
	}

	var chain Chain
	var lastLine []byte
	hasCheckpoint := false
	for atEnd := false; !atEnd; {
		// A last line without a line feed arrives together with io.EOF.
		line, err := readExportLine(in)
		atEnd = err == io.EOF
		if err != nil && !atEnd {
			return nil, fmt.Errorf("after line %d: %w", chain.line, err)
		}

		// Problems refer to line numbers, so also count the lines that are not added to the chain.
		text := bytes.TrimRight(line, "\r\n")
		switch {
		case len(line) == 0: // the end of the file
		case len(text) == 0: // a blank line
			chain.line++
		case !hasCheckpoint:
			chain.line++
			hasCheckpoint = report.readCheckpoint(&chain, text)
			if !hasCheckpoint {
				return report, nil
			}
		default:
			report.addLine(&chain, text)
			lastLine = append(lastLine[:0], text...) // the next read overwrites text
		}
	}

	if !hasCheckpoint {
		chain.report(1, "no checkpoint: the file is empty")
	}
	report.finish(&chain, lastLine)
	return report, nil
}

// addLine counts a line that follows the checkpoint, and adds it to the chain.
func (report *ExportReport) addLine(chain *Chain, text []byte) {
	const complete = true // an export does not need a final line feed
	chain.Add(text, complete)

	report.Lines++
	report.To = TimeOf(text)
	if report.Lines == 1 {
		report.From = report.To
	}
}

// finish verifies the chain, and fills in the epoch and the problems.
func (report *ExportReport) finish(chain *Chain, lastLine []byte) {
	chain.Finish()

	var record fleet.AuditRecord
	if json.Unmarshal(lastLine, &record) == nil { // the chain check has already reported an unparsable line
		report.Epoch = record.Epoch
	}

	listed := min(len(chain.Problems), MaxProblems)
	report.Problems = chain.Problems[:listed]
	report.MoreProblems = len(chain.Problems) - listed
}

// readExportLine returns the next line, which is valid until the next read. It replaces an
// oversized line with a placeholder, which then fails verification.
func readExportLine(in *bufio.Reader) ([]byte, error) {
	line, err := in.ReadSlice('\n')
	for errors.Is(err, bufio.ErrBufferFull) {
		line = []byte("too long")
		_, err = in.ReadSlice('\n')
	}
	return line, err
}

// readCheckpoint verifies the first line, and tells the chain which lines and hashes to expect. If
// the checkpoint is invalid, it records that as the only problem, and returns false.
func (report *ExportReport) readCheckpoint(chain *Chain, line []byte) bool {
	const opening = `{"Checkpoint":`
	var checkpoint *verifiedCheckpoint
	var err error
	switch {
	case SeqOf(line) != 0:
		err = errors.New(`no checkpoint: the first line was removed, or "fleet audit export" did not write this file`)
	case !bytes.HasPrefix(line, []byte(opening)):
		err = errors.New("no checkpoint: this is not an audit export, or it was reformatted, or compressed with something other than gzip")
	default:
		checkpoint, err = parseCheckpoint(line)
	}
	if err != nil {
		report.Problems = []fleet.AuditProblem{{Line: chain.line, Message: err.Error()}}
		return false
	}

	report.FleetId = checkpoint.FleetId
	report.Signers = checkpoint.signers
	report.Seq = checkpoint.Seq
	report.Gaps = checkpoint.Gaps
	report.Trust = checkpoint.trust

	chain.Spans = checkpoint.spans
	chain.Original = checkpoint.matchesMark
	return true
}

// matchesMark compares a line's hash with its mark: the first digits of its original hash. A
// checkpoint has marks for only a sample of the lines, and known is false for the others.
func (c *Checkpoint) matchesMark(seq uint64, hash fleet.Digest) (same, known bool) {
	at := c.Mark(seq)
	if at < 0 || at >= len(c.Marks) {
		return false, false
	}
	if c.Marks[at] == '-' { // the line is in a declared gap
		return false, false
	}
	return strings.HasPrefix(c.Marks[at:], MarkOf(hash)), true
}

// decodeExport returns the text of an export as uncompressed UTF-8. It sets report.UTF16 if it converts it.
func decodeExport(r io.Reader, report *ExportReport) (*bufio.Reader, error) {
	in := bufio.NewReader(r)
	magic, peekErr := in.Peek(len(gzipMagic))
	if peekErr == nil && string(magic) == gzipMagic {
		z, err := gzip.NewReader(in)
		if err != nil {
			return nil, fmt.Errorf("damaged gzip file: %w", err)
		}
		in = bufio.NewReader(gzipReader{z})
		magic, peekErr = in.Peek(len(magic))
	}
	if peekErr != nil && peekErr != io.EOF { // a file that is too short fails verification instead
		return nil, peekErr
	}

	report.UTF16 = savedtext.IsUTF16(magic)
	return bufio.NewReaderSize(savedtext.NewReader(in), MaxExportLine), nil
}

// gzipReader wraps errors such as "unexpected EOF" to say that the gzip file is damaged.
type gzipReader struct{ z io.Reader }

func (g gzipReader) Read(b []byte) (int, error) {
	n, err := g.z.Read(b)
	if err != nil && err != io.EOF {
		err = fmt.Errorf("damaged gzip file: %w", err)
	}
	return n, err
}
