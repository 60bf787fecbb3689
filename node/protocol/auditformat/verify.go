package auditformat

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// MaxExportLine is the size of the longest line of an export, which is the checkpoint.
const MaxExportLine = 256 << 10

// The first bytes of the encodings that VerifyExport accepts.
const (
	gzipMagic       = "\x1f\x8b"
	bomLittleEndian = "\xff\xfe"
	bomBigEndian    = "\xfe\xff"
)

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

	// Trust names the signers' keys. Former voters can still sign under an old one, so compare it
	// with a trust floor.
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

	var c Chain
	var last []byte
	for more := true; more; {
		line, err := readExportLine(in)
		if err != nil && err != io.EOF {
			return nil, fmt.Errorf("after line %d: %w", c.line, err)
		}
		more = err == nil
		if c.line == 0 {
			line = bytes.TrimPrefix(line, []byte("\ufeff"))
		}

		switch text := bytes.TrimRight(line, "\r\n"); {
		case len(line) == 0:
			// The end of the file.
		case len(text) == 0:
			// A blank line only counts toward line numbers.
			c.line++
		case c.Spans == nil:
			c.line++
			if !report.begin(&c, text) {
				return report, nil
			}
		default:
			c.Add(text, true)
			last = append(last[:0], text...)
			report.Lines++
			report.To = TimeOf(text)
			if report.Lines == 1 {
				report.From = report.To
			}
		}
	}

	if c.Spans == nil {
		c.report(1, "no checkpoint: the file is empty")
	}
	c.Finish()

	var record fleet.AuditRecord
	if json.Unmarshal(last, &record) == nil { // the chain check has already reported an unparsable line
		report.Epoch = record.Epoch
	}
	listed := min(len(c.Problems), MaxProblems)
	report.Problems = c.Problems[:listed]
	report.MoreProblems = len(c.Problems) - listed
	return report, nil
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

// begin reads the checkpoint, and reports whether it is valid.
func (report *ExportReport) begin(c *Chain, line []byte) bool {
	const opening = `{"Checkpoint":`
	p, err := parseCheckpoint(line)
	switch {
	case SeqOf(line) != 0:
		err = errors.New(`no checkpoint: the first line was removed, or "fleet audit export" did not write this file`)
	case !bytes.HasPrefix(line, []byte(opening)):
		err = errors.New("no checkpoint: this is not an audit export, or it was reformatted, or compressed with something other than gzip")
	}
	if err != nil {
		report.Problems = []fleet.AuditProblem{{Line: c.line, Message: err.Error()}}
		return false
	}

	report.FleetId = p.FleetId
	report.Signers = p.signers
	report.Seq = p.Seq
	report.Gaps = p.Gaps
	report.Trust = p.trust

	c.Spans = p.spans
	c.Original = func(seq uint64, hash fleet.Digest) (same, known bool) {
		// Marks has dashes for a line in a gap.
		at := p.Mark(seq)
		known = at >= 0 && at < len(p.Marks) && p.Marks[at] != '-'
		return known && strings.HasPrefix(p.Marks[at:], MarkOf(hash)), known
	}
	return true
}

// decodeExport returns the text of an export as uncompressed UTF-8. It sets report.UTF16 if it converts it.
func decodeExport(r io.Reader, report *ExportReport) (*bufio.Reader, error) {
	in := bufio.NewReader(r)
	start, err := in.Peek(2)
	if string(start) == gzipMagic {
		var z *gzip.Reader
		if z, err = gzip.NewReader(in); err != nil {
			return nil, fmt.Errorf("damaged gzip file: %w", err)
		}
		in = bufio.NewReader(gzipReader{z})
		start, err = in.Peek(2)
	}
	if err != nil && err != io.EOF {
		return nil, err
	}

	switch string(start) {
	case bomLittleEndian:
		r = &utf16Reader{in: in, order: binary.LittleEndian}
		report.UTF16 = true
	case bomBigEndian:
		r = &utf16Reader{in: in, order: binary.BigEndian}
		report.UTF16 = true
	default:
		r = in
	}
	return bufio.NewReaderSize(r, MaxExportLine), nil
}

// utf16Reader converts UTF-16 to UTF-8.
type utf16Reader struct {
	in    io.Reader
	order binary.ByteOrder
	unit  [2]byte
	high  rune   // the first half of a surrogate pair
	text  []byte // converted, but not yet read
}

func (u *utf16Reader) Read(b []byte) (int, error) {
	for len(u.text) < len(b) {
		if _, err := io.ReadFull(u.in, u.unit[:]); err != nil {
			if err != io.EOF && err != io.ErrUnexpectedEOF {
				return 0, err
			}
			if len(u.text) == 0 {
				return 0, io.EOF
			}
			break
		}

		switch r := rune(u.order.Uint16(u.unit[:])); {
		case u.high != 0:
			u.text = utf8.AppendRune(u.text, utf16.DecodeRune(u.high, r))
			u.high = 0
		case utf16.IsSurrogate(r):
			u.high = r
		default:
			u.text = utf8.AppendRune(u.text, r)
		}
	}

	n := copy(b, u.text)
	u.text = append(u.text[:0], u.text[n:]...)
	return n, nil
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
