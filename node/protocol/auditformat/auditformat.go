// Package auditformat reads the lines of the audit trail, and verifies their hash chain and signed
// exports. Voters use it on their own files (node/cluster/audit), and clients on an export, which
// needs no fleet.
package auditformat

import (
	"bytes"
	"strconv"

	"fleet/node/fleet"
)

// SegmentLines is the number of lines in a segment. All voters split the trail at the same
// lines, so they can exchange whole files.
const SegmentLines = 1024

// SeqOf returns the number that a line starts with, or 0.
func SeqOf(line []byte) uint64 {
	rest, ok := bytes.CutPrefix(line, []byte(`{"Seq":`))
	digits, _, found := bytes.Cut(rest, []byte(","))
	if !ok || !found {
		return 0
	}
	seq, err := strconv.ParseUint(string(digits), 10, 63)
	if err != nil {
		return 0
	}
	return seq
}

// PrevOf returns the hash that a line ends with: that of the line before it.
func PrevOf(line []byte) (fleet.Digest, bool) {
	const (
		opening = `,"Prev":"`
		closing = `"}`
		digits  = 64
	)
	start := len(line) - len(closing) - digits
	if start < 0 || !bytes.HasSuffix(line, []byte(closing)) || !bytes.HasSuffix(line[:start], []byte(opening)) {
		return fleet.Digest{}, false
	}
	d, err := fleet.ParseDigest(string(line[start : start+digits]))
	return d, err == nil
}

// TimeOf returns the time of a line in fleet.AuditTimeLayout, or "".
func TimeOf(line []byte) string {
	_, rest, _ := bytes.Cut(line, []byte(`,"Time":"`))
	if len(rest) < len(fleet.AuditTimeLayout) {
		return ""
	}
	return string(rest[:len(fleet.AuditTimeLayout)])
}
