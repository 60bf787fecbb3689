package inventory

import (
	"context"
	"unicode/utf8"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/node/spec/inventoryspec"
)

// Collector gathers the rows of one type from files and the kernel, without running programs.
// Its errors are shown to users who query that type.
type Collector interface {
	Type() string // "AWS:Application"
	Collect(ctx context.Context) (inventoryspec.Content, error)
}

func wellFormed(p inventoryspec.Part) bool {
	validType := len(p.Type) <= inventoryspec.MaxTypeName && p.Type == inventoryspec.Sanitize(p.Type)
	validProblem := len(p.Problem) <= maxProblem && utf8.ValidString(p.Problem)
	return validType && validProblem && p.Captured >= 0 && p.Size <= inventoryspec.MaxPacked
}

// Limits of a report.
const (
	MaxReport  = 64 << 10 // bytes, including the signature
	maxParts   = 100
	maxProblem = 256 // bytes
)

// Report is the list of parts that a host signs. Its timestamps use fleet time if the host has it.
type Report struct {
	Fleet fleet.ID             `msgpack:"f"`
	Node  fleet.NodeID         `msgpack:"n"`
	Made  int64                `msgpack:"m"`
	Parts []inventoryspec.Part `msgpack:"r"` // in order of type, each once
}

type report struct {
	Version uint8 `msgpack:"v"`
	Report  `msgpack:",inline"`
}

// Signed is a Report with its wire encoding. Raw proves what the host reported.
type Signed struct {
	Report
	Raw    []byte
	Digest fleet.Digest // digest of Raw

	payload, signature []byte
}

// Sign signs the report with the host's agent key.
func (r Report) Sign(agent identity.PrivateKey) []byte {
	payload := wire.MustMarshal(&report{1, r})
	return identity.EncodeSigned(payload, agent.Sign(identity.UseInventory, payload))
}

// ParseReport reads a signed report and checks its form; it does not verify the
// signature.
func ParseReport(b []byte) (*Signed, error) {
	bad := func(format string, args ...any) error {
		return fleet.Errorf(fleet.Invalid, "inventory: "+format, args...)
	}

	var r report
	payload, signature, err := identity.DecodeSigned(b, MaxReport, "inventory", &r)
	if err != nil {
		return nil, err
	}

	if r.Version != 1 {
		return nil, bad("unsupported report version %d: this release supports version 1", r.Version)
	}
	if _, err := fleet.ParseID(string(r.Fleet)); err != nil {
		return nil, bad("%w", err)
	}
	if _, err := fleet.ParseNodeID(string(r.Node)); err != nil {
		return nil, bad("%w", err)
	}
	if len(r.Parts) > maxParts || r.Made < 0 {
		return nil, bad("too many parts (%d) or invalid timestamp (%d)", len(r.Parts), r.Made)
	}

	last := ""
	for _, p := range r.Parts {
		inOrder := p.Type > last // also rules out duplicates and an empty type
		if !inOrder || !wellFormed(p) {
			return nil, bad("the part %.100q is not well formed", p.Type)
		}
		last = p.Type
	}
	return &Signed{Report: r.Report, Raw: b, Digest: fleet.Sum(b), payload: payload, signature: signature}, nil
}

// Verify checks that the report is for this fleet, and was signed by the host with the given
// agent key. The error is of kind Unauthenticated.
func (s *Signed) Verify(fleetID fleet.ID, agent fleet.PublicKey) error {
	sameOrigin := s.Fleet == fleetID && s.Node == fleet.NodeIDOf(agent)
	if !sameOrigin || !identity.Verify(agent, identity.UseInventory, s.payload, s.signature) {
		return fleet.Errorf(fleet.Unauthenticated, "inventory: not signed by %s", s.Node)
	}
	return nil
}
