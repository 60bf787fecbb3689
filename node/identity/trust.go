package identity

// trust.json lists the voters, which are the hosts that store the fleet's state, and the keys with
// which they issue certificates. Hosts use it to verify "tickets": the voters' signed proofs that a
// command was committed.
//
// The fleet's root key signs the file. The fleet's ID is derived from its first root key. If that
// key has been replaced, the file also has a Succession, which leads from it to the signing key.

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

// MaxTrust is the size of the largest trust.json that is read, in bytes.
const MaxTrust = 64 << 10

const (
	maxVoters = 5

	// MaxIssuers limits the issuing keys in a trust.json, including those being retired.
	MaxIssuers = 32
)

// TrustIssuer is a trusted issuing key. Agent certificates and node records that it signs are
// accepted.
type TrustIssuer struct {
	Node fleet.NodeID
	Key  fleet.PublicKey

	// Until is 0 for a current key. A removed key stays trusted until this time (Unix
	// nanoseconds), so that hosts can renew their certificates.
	Until int64
}

// TrustVoter is one host whose quorum key signs tickets.
type TrustVoter struct {
	Node fleet.NodeID
	Key  fleet.PublicKey
}

// TrustOperator is a fleet's initial operator.
type TrustOperator struct {
	Name fleet.OperatorName
	Key  fleet.PublicKey
}

// Trust is a parsed trust.json: the voters and issuing keys that hosts trust. Only the root
// key can sign one, and hosts never go back to a lower version. It is immutable once parsed.
type Trust struct {
	Fleet   fleet.ID
	Epoch   uint32 // rises when the fleet is recovered by force; tickets of another epoch are refused
	Version uint32 // 1, 2, ...
	Issuers []TrustIssuer
	Voters  []TrustVoter // 1, 3 or 5, sorted by node ID
	K       int          // how many voters must sign a ticket

	// FirstOperator is set in version 1 only: later versions create no operator.
	FirstOperator *TrustOperator

	// Succession leads to the key that signed it; nil for the fleet's first root key.
	Succession *Succession

	raw []byte
}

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

// ThresholdFor returns how many voters must sign a ticket. One compromised voter out of three
// or five must not suffice, but a single-voter fleet must work.
func ThresholdFor(voters int) int {
	if voters < 3 {
		return 1
	}
	return 2
}

// Validate returns the first problem in t, or nil.
func (t *Trust) Validate() error {
	if _, err := fleet.ParseID(string(t.Fleet)); err != nil {
		return badTrust("%w", err)
	}
	if t.Version == 0 {
		return badTrust("the version must be at least 1")
	}

	voters := len(t.Voters)
	if voters != 1 && voters != 3 && voters != maxVoters {
		return badTrust("%d voters, expected 1, 3 or 5", voters)
	}
	if want := ThresholdFor(voters); t.K != want {
		return badTrust("%d voters require a signature threshold of %d, not %d", voters, want, t.K)
	}
	if len(t.Issuers) > MaxIssuers {
		return badTrust("%d issuing keys are over the limit of %d", len(t.Issuers), MaxIssuers)
	}
	if !slices.IsSortedFunc(t.Voters, compareVoters) || !slices.IsSortedFunc(t.Issuers, compareIssuers) {
		return badTrust("voters or issuing keys are not sorted")
	}

	keys := listedKeys{}
	if err := t.validateVoters(keys); err != nil {
		return err
	}
	if err := t.validateIssuers(keys); err != nil {
		return err
	}
	return t.validateFirstOperator(keys)
}

func badTrust(format string, args ...any) error {
	return fleet.Errorf(fleet.Invalid, "trust.json: "+format, args...)
}

// listedKeys holds the keys that Validate has seen. No key may be listed twice, even in different
// roles. Short IDs must be unique too, because signatures are looked up by them.
type listedKeys map[fleet.KeyID]bool

func (keys listedKeys) add(node fleet.NodeID, key fleet.PublicKey) error {
	if _, err := fleet.ParseNodeID(string(node)); err != nil {
		return badTrust("%w", err)
	}
	if key.IsZero() || keys[key.ID()] {
		return badTrust("the key of %s is missing or listed twice", node)
	}
	keys[key.ID()] = true
	return nil
}

func (t *Trust) validateVoters(keys listedKeys) error {
	listed := map[fleet.NodeID]bool{}
	for _, v := range t.Voters {
		if err := keys.add(v.Node, v.Key); err != nil {
			return err
		}
		if listed[v.Node] {
			return badTrust("voter %s is listed twice", v.Node)
		}
		listed[v.Node] = true
	}
	return nil
}

// validateIssuers allows each host one current issuing key, besides those that are being retired.
func (t *Trust) validateIssuers(keys listedKeys) error {
	hasCurrent := map[fleet.NodeID]bool{}
	for _, issuer := range t.Issuers {
		if err := keys.add(issuer.Node, issuer.Key); err != nil {
			return err
		}
		if issuer.Until > 0 {
			continue // it is being retired
		}
		if issuer.Until < 0 || hasCurrent[issuer.Node] {
			return badTrust("%s has two current issuing keys, or a negative date", issuer.Node)
		}
		hasCurrent[issuer.Node] = true
	}
	return nil
}

func (t *Trust) validateFirstOperator(keys listedKeys) error {
	o := t.FirstOperator
	if o == nil {
		return nil
	}

	if t.Version != 1 {
		return badTrust("version %d names an operator; only version 1 may", t.Version)
	}
	if _, err := fleet.ParseOperatorName(string(o.Name)); err != nil {
		return badTrust("%w", err)
	}
	if o.Key.IsZero() || keys[o.Key.ID()] {
		return badTrust("the first operator's key is missing or is also a host's key")
	}
	return nil
}

func compareVoters(a, b TrustVoter) int { return cmp.Compare(a.Node, b.Node) }

func compareIssuers(a, b TrustIssuer) int {
	return cmp.Or(cmp.Compare(a.Node, b.Node), bytes.Compare(a.Key[:], b.Key[:]))
}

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

// check runs Validate and the checks that involve the root key. first is the fleet's first root
// key, and root is the one that signs t.
func (t *Trust) check(first, root fleet.PublicKey) error {
	if err := t.Validate(); err != nil {
		return err
	}
	if t.Fleet != fleet.IDOf(first) {
		return fleet.Errorf(fleet.Invalid, "trust.json is for fleet %s, but the root key belongs to fleet %s",
			t.Fleet, fleet.IDOf(first))
	}

	_, isVoter := t.Voter(root.ID())
	isIssuer := slices.ContainsFunc(t.Issuers, func(i TrustIssuer) bool { return i.Key == root })
	isOperator := t.FirstOperator != nil && t.FirstOperator.Key == root
	if isVoter || isIssuer || isOperator {
		return fleet.Errorf(fleet.Invalid, "trust.json: the root key is reused in another role")
	}
	return nil
}

// Raw is the exact file that t was parsed from; nil for a Trust made by hand.
// It must not be changed.
func (t *Trust) Raw() []byte { return t.raw }

// NewerThan reports whether t is newer than the given epoch and version. A later epoch wins
// regardless of version, because it may have been signed without knowledge of the previous
// epoch's last version.
func (t *Trust) NewerThan(epoch, version uint32) bool {
	if t.Epoch != epoch {
		return t.Epoch > epoch
	}
	return t.Version > version
}

// Voter finds a voter by the short ID of its quorum key.
func (t *Trust) Voter(key fleet.KeyID) (TrustVoter, bool) {
	for _, v := range t.Voters {
		if v.Key.ID() == key {
			return v, true
		}
	}
	return TrustVoter{}, false
}

// IsVoter reports whether node votes with this quorum key.
func (t *Trust) IsVoter(node fleet.NodeID, key fleet.PublicKey) bool {
	return slices.Contains(t.Voters, TrustVoter{Node: node, Key: key})
}

// HasVoter reports whether t lists the node as a voter, with any key. A nil t
// has no voters. Use IsVoter to authenticate a peer.
func (t *Trust) HasVoter(node fleet.NodeID) bool {
	return t != nil && slices.ContainsFunc(t.Voters, func(v TrustVoter) bool { return v.Node == node })
}

// VotesAfterRecovery reports whether node is a voter of a fleet that has been restored or recovered.
func (t *Trust) VotesAfterRecovery(node fleet.NodeID) bool {
	return t.HasVoter(node) && t.Epoch > 1
}

// VoterIDs returns the IDs of the voters, in the order of t.Voters.
func (t *Trust) VoterIDs() []fleet.NodeID {
	ids := make([]fleet.NodeID, len(t.Voters))
	for i, v := range t.Voters {
		ids[i] = v.Node
	}
	return ids
}

// Issuer reports whether the issuing key is trusted at now.
func (t *Trust) Issuer(key fleet.PublicKey, now time.Time) bool {
	return slices.ContainsFunc(t.Issuers, func(i TrustIssuer) bool { return i.Key == key && i.isTrustedAt(now) })
}

// isTrustedAt reports whether the key is still trusted at now.
func (i TrustIssuer) isTrustedAt(now time.Time) bool {
	return i.Until == 0 || now.UnixNano() <= i.Until
}
