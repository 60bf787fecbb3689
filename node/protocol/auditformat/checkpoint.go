package auditformat

// An export of the audit trail starts with a checkpoint that the voters have signed. Every audit
// line includes the hash of the line before it, so the hash of a span's last line proves the whole
// span. For example, an export of lines 1-90 with the gap 41-50 has the spans 1-40 and 51-90, and
// its checkpoint has the hashes of lines 40 and 90.

import (
	"encoding/hex"
	"encoding/json"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
)

// MaxGaps limits the gaps of an export, which must fit in a CheckAuditRequest.
const MaxGaps = 32

const (
	maxMarks   = 2048
	markDigits = 8
)

// A Checkpoint identifies the lines of an export. Each voter that signs it derives it from its
// own trail.
type Checkpoint struct {
	Format  int                `json:"Format"`
	FleetId fleet.ID           `json:"FleetId"`
	Seq     fleet.AuditRange   `json:"Seq"`
	Gaps    []fleet.AuditRange `json:"Gaps,omitempty"` // lines that the export lacks, ascending
	Hashes  []string           `json:"Hashes"`         // hashes of the line before each gap and of the last line, in order

	// Marks joins the first digits of the hashes of up to 2,048 evenly spaced lines. They show
	// where a recomputed chain starts.
	Marks string `json:"Marks"`
}

// Encode returns the bytes that voters sign.
func (c *Checkpoint) Encode() []byte {
	text, err := json.Marshal(c)
	if err != nil {
		panic(err) // it has only strings and numbers
	}
	return text
}

// Spans returns the ranges between the gaps, or nil if the checkpoint is invalid or has no lines.
func (c *Checkpoint) Spans() (all []Span) {
	validRange := c.Seq.First != 0 && c.Seq.First <= c.Seq.Last && c.Seq.Last < 1<<63
	if !validRange || len(c.Gaps) > MaxGaps {
		return nil
	}

	next := c.Seq.First
	for _, gap := range c.Gaps {
		if gap.First < next || gap.Last < gap.First || gap.Last > c.Seq.Last {
			return nil
		}
		if gap.First > next {
			all = append(all, Span{AuditRange: fleet.AuditRange{First: next, Last: gap.First - 1}})
		}
		next = gap.Last + 1
	}
	if next <= c.Seq.Last {
		all = append(all, Span{AuditRange: fleet.AuditRange{First: next, Last: c.Seq.Last}})
	}
	return all
}

// Mark returns the position of a line's digits in Marks, or -1 if the line has no mark.
func (c *Checkpoint) Mark(seq uint64) int {
	if seq < c.Seq.First || seq > c.Seq.Last {
		return -1
	}

	linesPerMark := (c.Seq.Last-c.Seq.First)/maxMarks + 1
	offset := seq - c.Seq.First
	if offset%linesPerMark != 0 {
		return -1
	}
	return int(offset/linesPerMark) * markDigits
}

// MarkOf returns the digits that stand for a line's hash in Marks.
func MarkOf(hash fleet.Digest) string { return hex.EncodeToString(hash[:markDigits/2]) }

// A SignedCheckpoint is the first line of an export.
type SignedCheckpoint struct {
	Checkpoint json.RawMessage         `json:"Checkpoint"`
	Signatures map[fleet.NodeID][]byte `json:"Signatures"`
	Trust      []byte                  `json:"Trust"`   // trust.json, which names the voters' keys
	RootKey    string                  `json:"RootKey"` // the key that signed Trust; its hash is the fleet ID
}

// A verifiedCheckpoint is a checkpoint that enough voters of its own trust.json have signed.
type verifiedCheckpoint struct {
	Checkpoint
	spans   []Span
	signers []fleet.NodeID
	trust   *identity.Trust
}

// parseCheckpoint verifies the first line of an export.
func parseCheckpoint(line []byte) (*verifiedCheckpoint, error) {
	fail := func(format string, args ...any) (*verifiedCheckpoint, error) {
		return nil, fleet.Errorf(fleet.Invalid, format, args...)
	}

	// Read the format leniently first, so that the fields of a later format are not reported as an edit.
	var version struct{ Checkpoint struct{ Format int } }
	if err := json.Unmarshal(line, &version); err != nil {
		return fail("the checkpoint is truncated or was edited: %v", err)
	}
	if format := version.Checkpoint.Format; format != 1 {
		return fail("the checkpoint has format %d; this release supports format 1", format)
	}

	var signed SignedCheckpoint
	if err := wire.StrictJSON(line, &signed); err != nil {
		return fail("the checkpoint was edited: %v", err)
	}
	root, err := fleet.ParsePublicKey(signed.RootKey)
	if err != nil {
		return fail("the checkpoint was edited: %v", err)
	}
	trust, err := identity.ParseTrust(signed.Trust, root)
	if err != nil {
		return fail("the checkpoint was edited: %v", err)
	}

	var signers []fleet.NodeID
	for _, v := range trust.Voters {
		if identity.Verify(v.Key, identity.UseAudit, signed.Checkpoint, signed.Signatures[v.Node]) {
			signers = append(signers, v.Node)
		}
	}

	// The checkpoint needs the signatures of K voters, and must not have any that is invalid.
	if len(signers) < trust.K || len(signers) < len(signed.Signatures) {
		return fail("the checkpoint was edited: %d of its %d signatures are valid, and it needs %d",
			len(signers), len(signed.Signatures), trust.K)
	}

	var p Checkpoint
	if err := wire.StrictJSON(signed.Checkpoint, &p); err != nil {
		return fail("the checkpoint is signed, but invalid")
	}
	spans := p.Spans()
	if p.FleetId != trust.Fleet || spans == nil || len(spans) != len(p.Hashes) {
		return fail("the checkpoint is signed, but invalid")
	}
	for i := range spans {
		spans[i].Hash, err = fleet.ParseDigest(p.Hashes[i])
		if err != nil {
			return fail("the checkpoint is signed, but invalid")
		}
		spans[i].Known = true
	}
	return &verifiedCheckpoint{Checkpoint: p, spans: spans, signers: signers, trust: trust}, nil
}
