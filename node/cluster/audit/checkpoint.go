package audit

import (
	"context"
	"encoding/hex"
	"encoding/json"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/raftfsm/state"
)

const (
	maxGaps    = 32 // the gaps must fit in a CheckAuditRequest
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
func (p *Checkpoint) Encode() []byte {
	text, err := json.Marshal(p)
	if err != nil {
		panic(err) // it has only strings and numbers
	}
	return text
}

// spans returns the ranges between the gaps, or nil if the checkpoint is invalid or has no lines.
func (p *Checkpoint) spans() (all []span) {
	validRange := p.Seq.First != 0 && p.Seq.First <= p.Seq.Last && p.Seq.Last < 1<<63
	if !validRange || len(p.Gaps) > maxGaps {
		return nil
	}

	next := p.Seq.First
	for _, gap := range p.Gaps {
		if gap.First < next || gap.Last < gap.First || gap.Last > p.Seq.Last {
			return nil
		}
		if gap.First > next {
			all = append(all, span{AuditRange: fleet.AuditRange{First: next, Last: gap.First - 1}})
		}
		next = gap.Last + 1
	}
	if next <= p.Seq.Last {
		all = append(all, span{AuditRange: fleet.AuditRange{First: next, Last: p.Seq.Last}})
	}
	return all
}

// mark returns the position of a line's digits in Marks, or -1.
func (p *Checkpoint) mark(seq uint64) int {
	step := (p.Seq.Last-p.Seq.First)/maxMarks + 1
	if seq < p.Seq.First || seq > p.Seq.Last || (seq-p.Seq.First)%step != 0 {
		return -1
	}
	return int((seq-p.Seq.First)/step) * markDigits
}

func markOf(hash fleet.Digest) string { return hex.EncodeToString(hash[:markDigits/2]) }

// Gaps returns the lines of a range that this voter lacks.
func (s *Store) Gaps(ctx context.Context, r fleet.AuditRange) ([]fleet.AuditRange, error) {
	var gaps []fleet.AuditRange
	addGap := func(gap fleet.AuditRange) { gaps = append(gaps, gap) }
	skipLine := func(uint64, []byte) error { return nil }
	err := s.walk(ctx, r, addGap, skipLine)
	if err == nil && len(gaps) > maxGaps {
		return nil, fleet.Errorf(fleet.TooLarge,
			"the audit trail has %d gaps in this period, and an export can declare %d", len(gaps), maxGaps).
			WithHint("export a shorter period")
	}
	return gaps, err
}

// Checkpoint describes the lines of a range outside the gaps. It fails unless this voter has
// them all, and its chain is unbroken from the first of them to head, apart from missing lines.
func (s *Store) Checkpoint(ctx context.Context, id fleet.ID, head state.Audit, r fleet.AuditRange,
	gaps []fleet.AuditRange) (*Checkpoint, error) {
	p := &Checkpoint{Format: 1, FleetId: id, Seq: r, Gaps: gaps}
	spans := p.spans()
	if spans == nil || r.Last > head.Seq {
		return nil, fleet.Errorf(fleet.NotFound, "the audit trail has no lines in this period")
	}

	var marks []byte
	var links linkCheck
	next := spans[0].First

	// Read past the range up to head, because only the hash of head is in the replicated state.
	err := s.Read(ctx, next, head.Seq, func(seq uint64, line []byte) error {
		links.add(seq, line)
		if seq == head.Seq && links.hash != head.Hash {
			links.fail(seq)
		}
		if links.damaged != 0 {
			k, _ := locate(links.damaged)
			s.suspect(k)
			return fleet.Errorf(fleet.Conflict, "the audit trail is damaged near Seq %d", links.damaged).
				WithHint("locate the damage with: fleet audit verify")
		}

		if len(spans) == 0 || seq != next {
			return nil
		}
		if at := p.mark(seq); at >= 0 {
			for len(marks) < at { // lines in gaps
				marks = append(marks, '-')
			}
			marks = append(marks, markOf(links.hash)...)
		}

		next++
		if seq == spans[0].Last {
			p.Hashes = append(p.Hashes, links.hash.String())
			spans = spans[1:]
			if len(spans) > 0 {
				next = spans[0].First
			}
		}
		return nil
	})

	if err == nil && len(spans) > 0 {
		err = fleet.Errorf(fleet.NotFound, "the audit trail lacks Seq %d", next)
	}
	p.Marks = string(marks)
	return p, err
}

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
	spans   []span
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
	if len(signers) < trust.K || len(signers) < len(signed.Signatures) {
		return fail("the checkpoint was edited: %d of its %d signatures are valid, and it needs %d",
			len(signers), len(signed.Signatures), trust.K)
	}

	var p Checkpoint
	err = wire.StrictJSON(signed.Checkpoint, &p)
	spans := p.spans()
	if err != nil || p.FleetId != trust.Fleet || spans == nil || len(spans) != len(p.Hashes) {
		return fail("the checkpoint is signed, but invalid")
	}
	for i := range spans {
		spans[i].hash, err = fleet.ParseDigest(p.Hashes[i])
		if err != nil {
			return fail("the checkpoint is signed, but invalid")
		}
		spans[i].known = true
	}
	return &verifiedCheckpoint{Checkpoint: p, spans: spans, signers: signers, trust: trust}, nil
}
