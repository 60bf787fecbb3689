package identity

// This file signs and parses trust.json, which lists a fleet's voters and issuing keys. It holds a
// JSON payload and the root key's signature of those exact bytes. The fleet's ID is derived from its
// first root key. If that key has been replaced, a Succession leads from it to the signing key.

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

// The on-disk format. Keys are []byte because encoding/json uses base64 for slices but not for arrays.
type (
	trustFile struct {
		Payload   []byte `json:"payload"`
		Signature []byte `json:"signature"`
		Root      []byte `json:"root,omitempty"` // Succession.Certificate
	}
	trustPayload struct {
		Format        int                `json:"format"`
		Fleet         string             `json:"fleet"`
		Epoch         uint32             `json:"epoch"`
		Version       uint32             `json:"version"`
		K             int                `json:"k"`
		Voters        []trustMember      `json:"voters"`
		Issuers       []trustMember      `json:"issuers"`
		FirstOperator *trustOperatorFile `json:"first-operator,omitempty"`
	}
	trustMember struct {
		Node  string `json:"node"`
		Key   []byte `json:"key"`
		Until int64  `json:"until,omitempty"` // issuers only
	}
	trustOperatorFile struct {
		Name string `json:"name"`
		Key  []byte `json:"key"`
	}
)

// SignTrust makes the whole trust.json. It sorts voters and issuing keys; all
// else must be valid, and the fleet must be that of the root key.
func SignTrust(root PrivateKey, t Trust) ([]byte, error) {
	t.Voters = slices.SortedFunc(slices.Values(t.Voters), compareVoters)
	t.Issuers = slices.SortedFunc(slices.Values(t.Issuers), compareIssuers)

	first := root.Public()
	if t.Succession != nil {
		first = t.Succession.history.First
	}
	if err := t.check(first, root.Public()); err != nil {
		return nil, err
	}

	payload, err := json.Marshal(t.payload())
	if err != nil {
		return nil, fmt.Errorf("encode trust.json: %w", err)
	}
	signature, err := root.SignContext(context.Background(), UseTrust, payload)
	if err != nil {
		return nil, err
	}
	file := trustFile{Payload: payload, Signature: signature, Root: t.Succession.CertificateOr(nil)}
	return file.encode(), nil
}

// payload converts t to the form that is signed.
func (t *Trust) payload() *trustPayload {
	p := &trustPayload{
		Format:  1,
		Fleet:   string(t.Fleet),
		Epoch:   t.Epoch,
		Version: t.Version,
		K:       t.K,
		Voters:  []trustMember{},
		Issuers: []trustMember{},
	}
	for _, v := range t.Voters {
		p.Voters = append(p.Voters, trustMember{Node: string(v.Node), Key: v.Key[:]})
	}
	for _, i := range t.Issuers {
		p.Issuers = append(p.Issuers, trustMember{Node: string(i.Node), Key: i.Key[:], Until: i.Until})
	}
	if o := t.FirstOperator; o != nil {
		p.FirstOperator = &trustOperatorFile{Name: string(o.Name), Key: o.Key[:]}
	}
	return p
}

func (f trustFile) encode() []byte {
	b, err := json.Marshal(f)
	if err != nil {
		panic(err) // marshaling byte slices cannot fail
	}
	return append(b, '\n')
}

// file returns the parts of a parsed trust.json.
func (t *Trust) file() (f trustFile) {
	_ = json.Unmarshal(t.raw, &f) // fails only for a Trust made by hand, whose empty parts never verify
	return f
}

// ParseTrust reads a trust.json and verifies that the fleet's first root key, or a successor, signed it. The
// error is of kind Unauthenticated for a foreign signature, else Invalid or
// TooLarge. Use Replaces to decide whether to adopt it.
func ParseTrust(b []byte, root fleet.PublicKey) (*Trust, error) {
	if len(b) > MaxTrust {
		return nil, fleet.Errorf(fleet.TooLarge, "trust.json: %d bytes are over the limit of %d", len(b), MaxTrust)
	}
	var file trustFile
	if err := wire.StrictJSON(b, &file); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "trust.json: %w", err)
	}

	var succession *Succession
	var err error
	if len(file.Root) > 0 {
		succession, err = ParseSuccession(file.Root, fleet.IDOf(root))
		if err != nil {
			return nil, err
		}
		if succession == nil {
			// Older releases reject a file with a root certificate, even the first key's.
			return nil, fleet.Errorf(fleet.Invalid, "trust.json has a root certificate without a history")
		}
	}

	t, err := parseTrustPayload(file.Payload, file.Signature, root, succession.Key(root))
	if err != nil {
		return nil, err
	}
	t.Succession = succession
	t.raw = bytes.Clone(b)
	return t, nil
}

// parseTrustPayload verifies the signature before it decodes anything.
func parseTrustPayload(payload, signature []byte, first, root fleet.PublicKey) (*Trust, error) {
	if !Verify(root, UseTrust, payload, signature) {
		return nil, fleet.Errorf(fleet.Unauthenticated, "trust.json is not signed by the root key %s", root.Fingerprint())
	}

	var p trustPayload
	if err := wire.StrictJSON(payload, &p); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "trust.json: %w", err)
	}
	t, err := p.trust()
	if err != nil {
		return nil, err
	}
	return t, t.check(first, root)
}

// trust is the reverse of Trust.payload. It checks only the format; see Trust.Validate for the rest.
func (p *trustPayload) trust() (*Trust, error) {
	if p.Format != 1 {
		return nil, fleet.Errorf(fleet.Invalid, "trust.json has format %d; this release supports format 1", p.Format)
	}
	for _, m := range p.Voters {
		if m.Until != 0 {
			return nil, fleet.Errorf(fleet.Invalid, "trust.json: a voter must not have an \"until\" field")
		}
	}
	if err := p.checkKeySizes(); err != nil {
		return nil, err
	}

	t := &Trust{Fleet: fleet.ID(p.Fleet), Epoch: p.Epoch, Version: p.Version, K: p.K}
	for _, m := range p.Voters {
		t.Voters = append(t.Voters, TrustVoter{Node: fleet.NodeID(m.Node), Key: fleet.PublicKey(m.Key)})
	}
	for _, m := range p.Issuers {
		t.Issuers = append(t.Issuers, TrustIssuer{Node: fleet.NodeID(m.Node), Key: fleet.PublicKey(m.Key), Until: m.Until})
	}
	if o := p.FirstOperator; o != nil {
		t.FirstOperator = &TrustOperator{Name: fleet.OperatorName(o.Name), Key: fleet.PublicKey(o.Key)}
	}
	return t, nil
}

// checkKeySizes reports the last key that does not have the size of a fleet.PublicKey.
func (p *trustPayload) checkKeySizes() error {
	var keys [][]byte
	for _, m := range slices.Concat(p.Voters, p.Issuers) {
		keys = append(keys, m.Key)
	}
	if p.FirstOperator != nil {
		keys = append(keys, p.FirstOperator.Key)
	}

	const keySize = len(fleet.PublicKey{})
	for _, key := range slices.Backward(keys) {
		if len(key) != keySize {
			return fleet.Errorf(fleet.Invalid, "trust.json: a key has %d bytes instead of %d", len(key), keySize)
		}
	}
	return nil
}
