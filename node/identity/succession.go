package identity

// A fleet's root key signs trust.json, the list of the voters that hosts trust. This file lets a new key
// replace it. Either the current root key approves the new one, or all voters do.
//
// Each change is recorded with its approvals and its "base": the last trust.json that the previous key
// signed. The base proves who the voters were, and the approvals cover its digest. To verify a history, a
// host starts at the first root key, and checks each change against the key before it.

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

// MaxSuccession limits the encoded history of the root key, in bytes. With it, trust.json stays
// within MaxTrust.
const MaxSuccession = 36 << 10

// successionOID identifies the extension of a root certificate that holds the history.
var successionOID = asn1.ObjectIdentifier{1, 3, 6, 1, 3, 7790, 1}

// A Succession proves that a root key descends from the fleet's first one, whose hash is the
// fleet's ID. It is part of the new key's self-signed certificate, and so of every certificate
// chain and trust.json that the key signs. A host can therefore follow any number of changes.
//
// A former key can still sign a Succession of its own. Trust.CheckRoot rejects that.
//
// A nil Succession represents the first root key. Any other has at least one change, and is immutable.
type Succession struct {
	Certificate []byte // newest key's certificate, DER

	history rootHistory
	bases   []*Trust // the last trust.json before each change
}

type rootHistory struct {
	Version uint8           `msgpack:"v"`
	First   fleet.PublicKey `msgpack:"f"`
	Changes []rootChange    `msgpack:"c"`
}

type rootChange struct {
	Key       fleet.PublicKey `msgpack:"k"`
	Base      []byte          `msgpack:"b"` // the payload of the previous key's last trust.json
	Signature []byte          `msgpack:"s"` // signature over Base

	// One of these approves the change.
	ByRoot   []byte   `msgpack:"r,omitempty"`
	ByVoters [][]byte `msgpack:"q,omitempty"` // all voters of Base, in its order
}

func (c rootChange) byVoters() bool { return len(c.ByVoters) > 0 }

// approvalMessage returns the message that approves next as the root key, under the trust.json payload base.
func approvalMessage(base []byte, next fleet.PublicKey) []byte {
	return fmt.Appendf(nil, "%s %s", fleet.Sum(base), next.Text())
}

// ApproveRoot signs an approval for next to replace the root key. It is valid only while t is
// the newest trust.json.
func (t *Trust) ApproveRoot(by PrivateKey, next fleet.PublicKey) []byte {
	return by.Sign(UseRootChange, approvalMessage(t.file().Payload, next))
}

// Approvals holds results of ApproveRoot: from the root key, or else from every voter, in the
// order of Trust.Voters.
type Approvals struct {
	Root   []byte
	Voters [][]byte
}

// Succeed makes next the successor of t's root key. first is the fleet's first root key.
func (t *Trust) Succeed(first fleet.PublicKey, name string, next PrivateKey, by Approvals, now time.Time) (*Succession, error) {
	history := rootHistory{Version: 1, First: first}
	if t.Succession != nil {
		history.Changes = slices.Clone(t.Succession.history.Changes)
	}
	base := t.file()
	history.Changes = append(history.Changes, rootChange{
		Key:       next.Public(),
		Base:      base.Payload,
		Signature: base.Signature,
		ByRoot:    by.Root,
		ByVoters:  by.Voters,
	})

	extension := pkix.Extension{Id: successionOID, Value: wire.MustMarshal(&history)}
	der, err := newRootCertificate(next, name, now, extension)
	if err != nil {
		return nil, err
	}
	return ParseSuccession(der, t.Fleet) // this also verifies the approvals
}

// ParseSuccession verifies a root certificate of a fleet. The result is nil for its first key.
func ParseSuccession(der []byte, id fleet.ID) (*Succession, error) {
	c, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, errRefused("the root certificate: %w", err)
	}
	if _, err := verifyRoot(c, id); err != nil {
		return nil, err
	}
	return verifySuccession(c)
}

// FirstRootKey returns the key that a root certificate claims to descend from, which may be its
// own. It verifies nothing.
func FirstRootKey(c *x509.Certificate) (fleet.PublicKey, error) {
	history, err := historyOf(c)
	if err != nil {
		return fleet.PublicKey{}, err
	}
	if history != nil {
		return history.First, nil
	}
	return keyOf(c)
}

// historyOf decodes the history in a root certificate. It is nil for a fleet's first root key.
func historyOf(c *x509.Certificate) (*rootHistory, error) {
	const what = "history of the root key"
	i := slices.IndexFunc(c.Extensions, func(e pkix.Extension) bool { return e.Id.Equal(successionOID) })
	if i < 0 {
		return nil, nil
	}

	history := new(rootHistory)
	if err := decodeExact(c.Extensions[i].Value, MaxSuccession, what, history); err != nil {
		return nil, err
	}
	return history, checkVersion(what, history.Version)
}

// successions caches verified histories, indexed by the key's first byte, because every
// handshake presents the same few.
var successions [256]atomic.Pointer[Succession]

// verifySuccession verifies that the history in a certificate leads to the certificate's key.
func verifySuccession(c *x509.Certificate) (*Succession, error) {
	own, err := keyOf(c)
	if err != nil {
		return nil, err
	}
	cache := &successions[own[0]]
	if known := cache.Load(); known != nil && slices.Equal(known.Certificate, c.Raw) {
		return known, nil
	}

	history, err := historyOf(c)
	if err != nil {
		return nil, err
	}
	if history == nil {
		return nil, nil // the fleet's first root key
	}

	// Each change carries a trust.json that the previous key signed, which proves who its voters were.
	s := &Succession{Certificate: slices.Clone(c.Raw), history: *history}
	keys := []fleet.PublicKey{history.First}
	for i, change := range history.Changes {
		previous := keys[i]
		base, err := parseTrustPayload(change.Base, change.Signature, history.First, previous)
		if err != nil {
			return nil, err
		}
		if slices.Contains(keys, change.Key) {
			return nil, errRefused("root key %s was used before", change.Key.Fingerprint())
		}
		if !change.isApproved(previous, base) {
			return nil, errRefused("neither the previous root key nor all voters approved root key %s", change.Key.Fingerprint())
		}
		s.bases = append(s.bases, base)
		keys = append(keys, change.Key)
	}

	if len(history.Changes) == 0 || keys[len(keys)-1] != own {
		return nil, errRefused("the history of the root key does not end with %s", own.Fingerprint())
	}
	cache.Store(s)
	return s, nil
}

// isApproved reports whether the previous root key or every voter of base signed the change.
func (c rootChange) isApproved(previous fleet.PublicKey, base *Trust) bool {
	message := approvalMessage(c.Base, c.Key)
	if !c.byVoters() {
		return Verify(previous, UseRootChange, message, c.ByRoot)
	}
	return slices.EqualFunc(base.Voters, c.ByVoters, func(v TrustVoter, signature []byte) bool {
		return Verify(v.Key, UseRootChange, message, signature)
	})
}

// Changes returns how often the root key has changed.
func (s *Succession) Changes() int {
	if s == nil {
		return 0
	}
	return len(s.bases)
}

// lastChange returns the change to the newest root key. s must not be nil.
func (s *Succession) lastChange() rootChange { return s.history.Changes[s.Changes()-1] }

// startsWith reports whether s has all root keys of earlier, in the same order. Both must belong to the
// same fleet, so that their first keys are equal. Either may be nil.
func (s *Succession) startsWith(earlier *Succession) bool {
	if s.Changes() < earlier.Changes() {
		return false
	}
	for i := range earlier.Changes() {
		if s.history.Changes[i].Key != earlier.history.Changes[i].Key {
			return false
		}
	}
	return true
}

// Keys returns all root keys, oldest first. first is the fleet's first root key.
func (s *Succession) Keys(first fleet.PublicKey) []fleet.PublicKey {
	keys := []fleet.PublicKey{first}
	for i := range s.Changes() {
		keys = append(keys, s.history.Changes[i].Key)
	}
	return keys
}

// Key returns the newest root key. first is the fleet's first one.
func (s *Succession) Key(first fleet.PublicKey) fleet.PublicKey {
	if s == nil {
		return first
	}
	return s.lastChange().Key
}

// Pin identifies the newest root key in a join token. It is empty for the first key.
func (s *Succession) Pin() string {
	if s == nil {
		return ""
	}
	return string(fleet.IDOf(s.Key(s.history.First)))
}

// CertificateOr returns the newest root key's certificate, or first if the root key has never changed.
func (s *Succession) CertificateOr(first []byte) []byte {
	if s == nil {
		return first
	}
	return s.Certificate
}

// ByVoters reports whether the voters made the last change, without the previous key.
func (s *Succession) ByVoters() bool {
	return s != nil && s.lastChange().byVoters()
}

// CheckRoot returns an error unless s leads to t's root key or to one of its successors. A
// successor that the voters approved is rejected if t is newer than the trust.json under which
// they approved it. This keeps former voters from replacing the root key, and lets the key's
// holder veto a replacement by signing a newer trust.json.
func (t *Trust) CheckRoot(s *Succession) error {
	if !s.startsWith(t.Succession) {
		current := t.Succession.lastChange().Key // t.Succession is not nil, because startsWith(nil) is always true
		return fleet.Errorf(fleet.Denied, "this root key has been replaced: the fleet's root key is now %s", current.Fingerprint()).
			WithHint("use the file that \"fleet root-key rotate\" or \"fleet root-key replace\" created")
	}

	known := t.Succession.Changes()
	if s.Changes() == known {
		return nil // s ends with t's own root key
	}

	// This is the change that replaced t's root key.
	change, base := s.history.Changes[known], s.bases[known]
	if change.byVoters() && t.NewerThan(base.Epoch, base.Version) {
		return fleet.Errorf(fleet.Denied, "the voters approved this root key under trust.json version %d, which version %d has replaced",
			base.Version, t.Version)
	}
	return nil
}

// Replaces reports whether t supersedes held.
func (t *Trust) Replaces(held *Trust) bool {
	// Of two files from separate restores (see Rivals), the one whose first voter has the greater key wins.
	// That order is arbitrary, but the same on every host.
	winsTie := t.Rivals(held) && bytes.Compare(t.Voters[0].Key[:], held.Voters[0].Key[:]) > 0
	if !winsTie && !t.NewerThan(held.Epoch, held.Version) {
		return false
	}
	return held.CheckRoot(t.Succession) == nil
}

// Rivals reports whether two trust.json files have the same epoch and version, but no voter in
// common. This happens when a fleet is restored twice with separate copies of the root key.
// All hosts must then choose the same file.
func (t *Trust) Rivals(other *Trust) bool {
	restored := t.Epoch > 1
	if !restored || t.Epoch != other.Epoch || t.Version != other.Version {
		return false
	}
	shared := func(v TrustVoter) bool { return other.IsVoter(v.Node, v.Key) }
	return !slices.ContainsFunc(t.Voters, shared)
}

// Certifies reports whether a quorum certificate was signed by t's root key, or is for a key
// that was a voter when the root key changed. Any other certificate could have been forged
// with a former root key.
func (t *Trust) Certifies(peer Peer) bool {
	s := t.Succession
	if peer.RootPin == s.Pin() {
		return true
	}
	if s == nil {
		return false
	}
	beforeChange := s.bases[len(s.bases)-1]
	return beforeChange.IsVoter(peer.Node, peer.Key)
}

// Legacy returns the last trust.json of the first root key. A host on release 0.3.0 reads no
// other, and needs it to accept its upgrade.
func (t *Trust) Legacy() *Trust {
	if t == nil || t.Succession == nil {
		return t
	}
	change := t.Succession.history.Changes[0]
	legacy := *t.Succession.bases[0]
	legacy.raw = trustFile{Payload: change.Base, Signature: change.Signature}.encode()
	return &legacy
}
