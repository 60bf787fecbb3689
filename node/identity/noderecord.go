package identity

import (
	"bytes"
	"crypto/ed25519"
	"encoding/binary"
	"encoding/hex"
	"net/netip"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
)

// MaxNodeRecord is the size of the largest node record, in bytes: it must fit
// into memberlist's metadata with room to spare.
const MaxNodeRecord = recordHead + maxCell + ed25519.SignatureSize

// recordAhead is the maximum clock skew of a record. Without it, a record dated far in the
// future would supersede all later ones.
const recordAhead = 10 * time.Minute

// Layout, big-endian: version 1, issuer 4, role 1, node ID 9 (17 hex digits and
// a zero digit), IPv6 or IPv6-mapped address 16, port 2, epoch 4, expiry 4,
// cell length 1, cell, signature 64 over all before it.
const (
	recordIssuerAt   = 1
	recordRoleAt     = 5
	recordNodeAt     = 6
	recordAddrAt     = 15
	recordPortAt     = 31
	recordEpochAt    = 33
	recordExpiryAt   = 37
	recordCellSizeAt = 41
	recordHead       = 42 // the cell starts here

	recordVersion = 1
	maxCell       = 16

	nodeIDPrefix = "mi-"
	nodeIDDigits = 17
)

// NodeRecord is a host's identity and address as carried by gossip. An issuing key signs it,
// so members can verify it without knowing each other's keys.
type NodeRecord struct {
	Issuer [4]byte    // first bytes of the issuing key's ID; set by SignNodeRecord
	Role   fleet.Role // agent or quorum
	Node   fleet.NodeID
	Addr   netip.AddrPort
	Epoch  uint32 // issue time in Unix seconds; the highest wins
	Expiry uint32 // Unix second
	Cell   string // at most 16 of a-z, 0-9 and "-"; may be empty
}

var cellPattern = lazyregexp.New(`^[a-z0-9-]{0,16}$`)

// SignNodeRecord writes r and signs it with an issuing key.
func SignNodeRecord(issuer PrivateKey, r NodeRecord) ([]byte, error) {
	id := issuer.Public().ID()
	r.Issuer = [4]byte(id[:4])
	if _, err := fleet.ParseNodeID(string(r.Node)); err != nil { // a parsed record's ID is always valid
		return nil, badRecord("%w", err)
	}
	if err := r.check(); err != nil {
		return nil, err
	}

	// The ID has an odd number of digits, so pad it to whole bytes.
	node, err := hex.DecodeString(string(r.Node[len(nodeIDPrefix):]) + "0")
	if err != nil {
		return nil, badRecord("node ID %q", r.Node)
	}
	addr := r.Addr.Addr().As16()

	b := make([]byte, 0, MaxNodeRecord)
	b = append(b, recordVersion)
	b = append(b, r.Issuer[:]...)
	b = append(b, byte(r.Role))
	b = append(b, node...)
	b = append(b, addr[:]...)
	b = binary.BigEndian.AppendUint16(b, r.Addr.Port())
	b = binary.BigEndian.AppendUint32(b, r.Epoch)
	b = binary.BigEndian.AppendUint32(b, r.Expiry)
	b = append(b, byte(len(r.Cell)))
	b = append(b, r.Cell...)
	return append(b, issuer.Sign(UseNodeRecord, b)...), nil
}

// ParseNodeRecord reads a node record and checks its form; it verifies neither
// signature nor time.
func ParseNodeRecord(b []byte) (NodeRecord, error) {
	if len(b) < recordHead+ed25519.SignatureSize || len(b) > MaxNodeRecord {
		return NodeRecord{}, badRecord("invalid length of %d bytes", len(b))
	}
	if b[0] != recordVersion {
		return NodeRecord{}, badRecord("unsupported version %d", b[0])
	}
	cell := int(b[recordCellSizeAt])
	if len(b) != recordHead+cell+ed25519.SignatureSize {
		return NodeRecord{}, badRecord("length of %d bytes does not match cell name length %d", len(b), cell)
	}

	node := hex.EncodeToString(b[recordNodeAt:recordAddrAt])
	if node[nodeIDDigits] != '0' {
		return NodeRecord{}, badRecord("nonzero padding after the node ID")
	}
	ip := netip.AddrFrom16([16]byte(b[recordAddrAt:recordPortAt])).Unmap()
	port := binary.BigEndian.Uint16(b[recordPortAt:])

	r := NodeRecord{
		Issuer: [4]byte(b[recordIssuerAt:recordRoleAt]),
		Role:   fleet.Role(b[recordRoleAt]),
		Node:   fleet.NodeID(nodeIDPrefix + node[:nodeIDDigits]),
		Addr:   netip.AddrPortFrom(ip, port),
		Epoch:  binary.BigEndian.Uint32(b[recordEpochAt:]),
		Expiry: binary.BigEndian.Uint32(b[recordExpiryAt:]),
		Cell:   string(b[recordHead : recordHead+cell]),
	}
	return r, r.check()
}

// VerifyNodeRecord parses a node record and accepts it if it is signed by an issuing key
// trusted at now, has not expired, and was issued at most ten minutes after now. Errors:
// Invalid, Unauthenticated or Expired.
func VerifyNodeRecord(b []byte, t *Trust, now time.Time) (NodeRecord, error) {
	return new(SignedRecords).Verify(b, t, now)
}

// SignedRecords caches signature checks, since a host repeatedly verifies the records of all
// gossip members. It remembers each node's newest record and issuing key, and rechecks only
// whether that key is still trusted. The zero value is ready to use.
type SignedRecords struct {
	mu     sync.Mutex               // guards signed
	signed map[[9]byte]fleet.Digest // by binary node ID: the digest of issuing key and record
}

// Verify is VerifyNodeRecord with caching.
func (s *SignedRecords) Verify(b []byte, t *Trust, now time.Time) (NodeRecord, error) {
	r, err := ParseNodeRecord(b)
	if err != nil {
		return NodeRecord{}, err
	}
	if !s.signedUnder(&r, b, t, now) {
		return NodeRecord{}, fleet.Errorf(fleet.Unauthenticated, "node record of %s: not signed by an issuing key of the fleet", r.Node)
	}

	if issued := time.Unix(int64(r.Epoch), 0); issued.After(now.Add(recordAhead)) {
		return NodeRecord{}, fleet.Errorf(fleet.Expired, "node record of %s: issued at %s, but the local time is %s",
			r.Node, formatTime(issued), formatTime(now)).WithHint("compare the clocks of this host and of the quorum")
	}
	if expiry := time.Unix(int64(r.Expiry), 0); now.After(expiry) {
		return NodeRecord{}, fleet.Errorf(fleet.Expired, "node record of %s: valid until %s, but the local time is %s",
			r.Node, formatTime(expiry), formatTime(now))
	}
	return r, nil
}

// signedUnder tries every issuing key whose ID starts with the record's four-byte prefix,
// since prefixes can collide.
func (s *SignedRecords) signedUnder(r *NodeRecord, b []byte, t *Trust, now time.Time) bool {
	if t == nil {
		return false
	}

	node := [9]byte(b[recordNodeAt:recordAddrAt])
	s.mu.Lock()
	known := s.signed[node]
	s.mu.Unlock()

	signatureAt := len(b) - ed25519.SignatureSize
	body, signature := b[:signatureAt], b[signatureAt:]
	for _, issuer := range t.Issuers {
		id := issuer.Key.ID()
		if !bytes.Equal(id[:4], r.Issuer[:]) || !issuer.isTrustedAt(now) {
			continue
		}

		digest := recordDigest(issuer.Key, b)
		if digest == known {
			return true
		}
		if Verify(issuer.Key, UseNodeRecord, body, signature) {
			s.remember(node, digest)
			return true
		}
	}
	return false
}

// recordDigest identifies a signature check. It covers the issuing key, so that a cached result
// no longer applies once that key is not trusted.
func recordDigest(issuer fleet.PublicKey, record []byte) fleet.Digest {
	b := make([]byte, 0, len(issuer)+MaxNodeRecord)
	b = append(b, issuer[:]...)
	b = append(b, record...)
	return fleet.Sum(b)
}

func (s *SignedRecords) remember(node [9]byte, digest fleet.Digest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.signed == nil {
		s.signed = make(map[[9]byte]fleet.Digest)
	}
	s.signed[node] = digest
}

func (r *NodeRecord) check() error {
	if r.Role != fleet.RoleAgent && r.Role != fleet.RoleQuorum {
		return badRecord("invalid role %s", r.Role)
	}
	ip := r.Addr.Addr()
	dialable := ip.IsValid() && ip.Zone() == "" && !ip.IsUnspecified() && !ip.IsMulticast()
	if !dialable || r.Addr.Port() == 0 {
		return badRecord("address %s cannot be dialled", r.Addr)
	}
	if r.Expiry <= r.Epoch {
		return badRecord("it expires before it is issued")
	}
	if r.Cell != "" && !cellPattern.MatchString(r.Cell) {
		return badRecord("cell name %.40q: use at most 16 of a-z, 0-9 and -", r.Cell)
	}
	return nil
}

func badRecord(format string, args ...any) error {
	return fleet.Errorf(fleet.Invalid, "node record: "+format, args...)
}
