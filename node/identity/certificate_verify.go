package identity

// This file verifies the two kinds of certificate chain that a peer can present:
//
//   - root -> quorum identifies a member of the quorum, which stores the fleet's state.
//   - root -> issuer -> agent identifies any host.
//
// Each certificate below the root names its holder in one URI, fleet://FLEET/ROLE/NODE. The root is
// checked against the fleet's ID, which is derived from the fleet's first root key. A later root
// certificate carries a signed history that leads back to that key.

import (
	"bytes"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/asn1"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/signature"
)

// The number of certificates in each kind of chain.
const (
	quorumChainLength = 2
	agentChainLength  = 3
)

// VerifyChain checks a chain exactly as a peer presents it, leaf first: either {quorum, root}
// or {agent, issuer, root}. The root may be a former one. Errors are of kind Expired when only
// the time is wrong, otherwise Unauthenticated. Quorum and issuer certificates do not expire.
//
// The caller must check revocation, and membership in trust.json or the Raft configuration.
func VerifyChain(chain []*x509.Certificate, fleetID fleet.ID, now time.Time) (Peer, error) {
	if len(chain) != quorumChainLength && len(chain) != agentChainLength {
		return Peer{}, errRefused("the chain has %d certificates, expected 2 or 3", len(chain))
	}
	for _, c := range chain {
		if c == nil {
			return Peer{}, errRefused("a certificate is missing")
		}
	}

	root := chain[len(chain)-1]
	rootKey, err := verifyRoot(root, fleetID)
	if err != nil {
		return Peer{}, err
	}
	peer := Peer{Fleet: fleetID, Role: fleet.RoleQuorum, NotBefore: chain[0].NotBefore, NotAfter: chain[0].NotAfter}
	if id := fleet.IDOf(rootKey); id != fleetID {
		peer.RootPin = string(id) // a successor of the first root key
	}

	// The length of the chain determines the role, and each link must then name that role. An
	// issuing key therefore cannot create a quorum identity.
	parent, parentKey := root, rootKey
	if len(chain) == agentChainLength {
		peer.Role = fleet.RoleAgent
		peer.Issuer, _, err = verifyLink(chain[1], root, rootKey, fleetID, fleet.RoleIssuer)
		if err != nil {
			return Peer{}, err
		}
		if peer.Issuer == rootKey {
			return Peer{}, errRefused("the issuer uses the root key")
		}
		parent, parentKey = chain[1], peer.Issuer
	}

	peer.Key, peer.Node, err = verifyLink(chain[0], parent, parentKey, fleetID, peer.Role)
	if err != nil {
		return Peer{}, err
	}
	if peer.Key == parentKey || peer.Key == rootKey {
		return Peer{}, errRefused("the %s uses the key of its issuer", peer.Role)
	}
	if peer.Role == fleet.RoleAgent && peer.Node != fleet.NodeIDOf(peer.Key) {
		return Peer{}, errRefused("%s is not the node ID of the agent's key", peer.Node)
	}

	// Check validity periods last, so that the clock hint appears only for otherwise valid chains.
	if err := checkChainTimes(chain, now); err != nil {
		return Peer{}, err
	}
	return peer, nil
}

// checkChainTimes checks the validity periods of a quorum or agent chain. It ignores the end dates
// of quorum and issuer certificates, because only the offline root key could renew them.
func checkChainTimes(chain []*x509.Certificate, now time.Time) error {
	leaf, root := chain[0], chain[len(chain)-1]
	if len(chain) == quorumChainLength {
		if err := checkStart(leaf, "quorum", now); err != nil {
			return err
		}
		return checkTime(root, "root", now)
	}

	if err := checkTime(leaf, "agent", now); err != nil {
		return err
	}
	if err := checkStart(chain[1], "issuer", now); err != nil {
		return err
	}
	return checkTime(root, "root", now)
}

// VerifyRoot checks that der is the self-signed certificate of one of the fleet's root keys.
// It returns the fleet's first root key, which need not be der's own. It does not check the time.
func VerifyRoot(der []byte, fleetID fleet.ID) (fleet.PublicKey, error) {
	c, err := x509.ParseCertificate(der)
	if err != nil {
		return fleet.PublicKey{}, errRefused("the root certificate: %w", err)
	}
	if key, err := verifyRoot(c, fleetID); err != nil {
		return key, err
	}
	return FirstRootKey(c)
}

// CertificateKey returns a certificate's Ed25519 key without verifying the certificate.
func CertificateKey(c *x509.Certificate) (fleet.PublicKey, error) { return keyOf(c) }

// verifyRoot checks that c is the self-signed certificate of one of the fleet's root keys, and
// returns c's own key.
func verifyRoot(c *x509.Certificate, fleetID fleet.ID) (fleet.PublicKey, error) {
	key, err := keyOf(c)
	if err != nil {
		return key, err
	}
	first, err := FirstRootKey(c)
	if err != nil {
		return key, errRefused("%w", err)
	}
	if fleet.IDOf(first) != fleetID {
		return key, errRefused("the root key %s belongs to fleet %s, not %s", key.Fingerprint(), fleet.IDOf(first), fleetID).
			WithHint("this host or file belongs to another fleet")
	}

	if !canSignCertificates(c) || !bytes.Equal(c.RawIssuer, c.RawSubject) {
		return key, errRefused("the root certificate is not a self-signed authority")
	}
	if err := checkSignature(c, key); err != nil {
		return key, err
	}

	// So far, the first root key is only a claim. The history has to prove it.
	_, err = verifySuccession(c)
	return key, err
}

// verifyLink checks one certificate below its parent: names, flags, signature.
// Its time is checked by VerifyChain.
func verifyLink(c, parent *x509.Certificate, parentKey fleet.PublicKey, fleetID fleet.ID, role fleet.Role) (
	key fleet.PublicKey, node fleet.NodeID, err error) {
	if key, err = keyOf(c); err != nil {
		return key, "", err
	}
	name, err := parseCertificateName(c)
	if err != nil {
		return key, "", err
	}

	if name.fleet != fleetID {
		return key, "", errRefused("the certificate belongs to fleet %s, not %s", name.fleet, fleetID)
	}
	if name.role != role {
		return key, "", errRefused("the certificate has role %s, expected %s", name.role, role)
	}

	if role == fleet.RoleIssuer {
		signsOnlyLeaves := c.MaxPathLen == 0 && c.MaxPathLenZero
		if !canSignCertificates(c) || !signsOnlyLeaves {
			return key, "", errRefused("the issuer certificate must be a CA with path length 0")
		}
	} else if !isLeaf(c) {
		return key, "", errRefused("the %s certificate has invalid constraints or key usage for a leaf", role)
	}

	if !bytes.Equal(c.RawIssuer, parent.RawSubject) {
		return key, "", errRefused("the issuer of the %s certificate does not match the next certificate in the chain", role)
	}
	return key, name.node, checkSignature(c, parentKey)
}

func isLeaf(c *x509.Certificate) bool {
	return c.BasicConstraintsValid && !c.IsCA && c.KeyUsage == x509.KeyUsageDigitalSignature
}

func canSignCertificates(c *x509.Certificate) bool {
	return c.BasicConstraintsValid && c.IsCA && c.KeyUsage == x509.KeyUsageCertSign
}

// keyOf returns a certificate's key. It rejects algorithms other than Ed25519, and unknown
// critical extensions.
func keyOf(c *x509.Certificate) (fleet.PublicKey, error) {
	key, ok := c.PublicKey.(ed25519.PublicKey)
	if !ok || len(key) != ed25519.PublicKeySize || c.SignatureAlgorithm != x509.PureEd25519 {
		return fleet.PublicKey{}, errRefused("a certificate's key or signature is not Ed25519")
	}
	if len(c.UnhandledCriticalExtensions) != 0 {
		return fleet.PublicKey{}, errRefused("a certificate has an unknown critical extension")
	}
	return fleet.PublicKey(key), nil
}

func checkSignature(c *x509.Certificate, by fleet.PublicKey) error {
	verify := signature.Verify
	if c.IsCA {
		verify = signature.VerifyCached // every handshake presents the same few authorities
	}
	if !verify(by, c.RawTBSCertificate, c.Signature) {
		return errRefused("a certificate is not signed by the next certificate in the chain")
	}
	return nil
}

// checkTime returns an error if now is outside a certificate's validity period.
func checkTime(c *x509.Certificate, role string, now time.Time) error {
	if now.After(c.NotAfter) {
		return fleet.Errorf(fleet.Expired, "the %s certificate expired at %s; the current time is %s",
			role, formatTime(c.NotAfter), formatTime(now)).WithHint("%s", validityHint(role))
	}
	return checkStart(c, role, now)
}

// checkStart returns an error if a certificate is not valid yet.
func checkStart(c *x509.Certificate, role string, now time.Time) error {
	if now.Before(c.NotBefore) {
		return fleet.Errorf(fleet.Expired, "the %s certificate is not valid until %s; the current time is %s",
			role, formatTime(c.NotBefore), formatTime(now)).WithHint("%s", validityHint(role))
	}
	return nil
}

func validityHint(role string) string {
	hint := "compare the clocks on both machines (date -u) and set the wrong one (chronyc makestep, or timedatectl set-ntp true); " +
		"if both are correct, the certificate must be renewed"
	switch role {
	case "quorum":
		hint += ": stop fleet on the voter, then run there: fleet quorum renew --here --root-key FILE"
	case "agent":
		hint += ": the host does that once it reaches a voter, so run fleet doctor there"
	}
	return hint
}

// name is the parsed form of a certificate's URI SAN.
type name struct {
	fleet fleet.ID
	role  fleet.Role
	node  fleet.NodeID
}

var subjectAltName = asn1.ObjectIdentifier{2, 5, 29, 17}

// parseCertificateName parses the single URI SAN from the raw extension. crypto/x509 drops unknown name
// types and normalizes URLs, so its parsed fields would allow several encodings of one
// identity.
func parseCertificateName(c *x509.Certificate) (name, error) {
	var ext []byte
	found := 0
	for _, e := range c.Extensions {
		if e.Id.Equal(subjectAltName) {
			ext = e.Value
			found++
		}
	}

	uri, ok := singleURI(ext)
	if found != 1 || !ok {
		return name{}, errRefused("a certificate must have exactly one subject alternative name, of type URI")
	}
	return parseName(uri)
}

// singleURI decodes the DER value SEQUENCE { [6] IA5String }, with both lengths in one byte.
func singleURI(der []byte) (uri string, ok bool) {
	const (
		sequenceTag = 0x30
		uriTag      = 0x86
		maxShort    = 127 // the largest length that DER writes in one byte
	)
	if len(der) < 4 || len(der) > maxShort {
		return "", false
	}

	sequence := der[2:]
	if der[0] != sequenceTag || int(der[1]) != len(sequence) {
		return "", false
	}
	text := sequence[2:]
	if sequence[0] != uriTag || int(sequence[1]) != len(text) {
		return "", false
	}
	return string(text), true
}

func parseName(uri string) (name, error) {
	rest, ok := strings.CutPrefix(uri, "fleet://")
	parts := strings.Split(rest, "/")
	if !ok || len(parts) != 3 {
		return name{}, errRefused("the name %.100q is not fleet://FLEET/ROLE/NODE", uri)
	}

	var n name
	var err error
	if n.fleet, err = fleet.ParseID(parts[0]); err != nil {
		return name{}, errRefused("the name %.100q: %w", uri, err)
	}
	if n.node, err = fleet.ParseNodeID(parts[2]); err != nil {
		return name{}, errRefused("the name %.100q: %w", uri, err)
	}

	for _, role := range []fleet.Role{fleet.RoleAgent, fleet.RoleQuorum, fleet.RoleIssuer} {
		if parts[1] == role.String() {
			n.role = role
			return n, nil
		}
	}
	return name{}, errRefused("the name %.100q has no known role", uri)
}

func errRefused(format string, args ...any) *fleet.Error {
	return fleet.Errorf(fleet.Unauthenticated, "certificate refused: "+format, args...)
}
