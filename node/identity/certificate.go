package identity

// A fleet has two kinds of certificate chain:
//
//	root -> quorum           identifies a member of the quorum
//	root -> issuer -> agent  identifies any host; voters hold the issuing keys
//
// Each certificate below the root names its holder in one URI, fleet://FLEET/ROLE/NODE.
//
// The fleet's ID is derived from its first root key. When that key is replaced, the new root
// certificate carries a signed history that leads back to it (see succession.go).

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/signature"
)

// Certificate lifetimes. The root certificate effectively never expires: every host pins its
// key, so expiry could only lock all hosts out.
//
// The same holds for a voter's quorum and issuer certificates, which only the offline root key can
// renew. It is trust.json that ends a voter's authority, so VerifyChain ignores their end dates,
// including those of the 400-day certificates that releases before 0.5.0 issued. Those releases do
// enforce the dates, which is why QuorumValidity is long.
const (
	RootValidity   = 100 * 365 * 24 * time.Hour
	QuorumValidity = 50 * 365 * 24 * time.Hour // quorum and issuer certificates
	AgentValidity  = 30 * 24 * time.Hour

	// NotBeforeSlack is how far certificates are back-dated, so that a host
	// whose clock is a day behind can enrol.
	NotBeforeSlack = 24 * time.Hour
)

// Peer is the identity established by a verified certificate chain.
type Peer struct {
	Fleet  fleet.ID
	Role   fleet.Role // agent or quorum
	Node   fleet.NodeID
	Key    fleet.PublicKey // leaf certificate's key
	Issuer fleet.PublicKey // issuing key of an agent certificate; zero for quorum

	NotBefore, NotAfter time.Time // leaf certificate's validity

	RootPin string // Succession.Pin of the chain's root

	// Source is the connection's remote IP address. It is optional and not part of the identity.
	Source string
}

const rootNamePrefix = "fleet root of "

// RootName returns the fleet's display name from a root certificate, or "" if it has no valid
// name. The name is self-asserted by the root key's holder.
func RootName(c *x509.Certificate) string {
	name, ok := strings.CutPrefix(c.Subject.CommonName, rootNamePrefix)
	if !ok || fleet.CheckName(name) != nil {
		return ""
	}
	return name
}

// NewRootCertificate creates the DER-encoded, self-signed certificate of a fleet's root key.
// The name is for display only.
func NewRootCertificate(root PrivateKey, name string, now time.Time) ([]byte, error) {
	return newRootCertificate(root, name, now)
}

func newRootCertificate(root PrivateKey, name string, now time.Time, extensions ...pkix.Extension) ([]byte, error) {
	if root.IsZero() {
		return nil, errors.New("create root certificate: missing key")
	}
	template := &x509.Certificate{
		Subject:               pkix.Name{CommonName: rootNamePrefix + name},
		NotBefore:             time.Unix(0, 0), // stays valid even if the clock was ahead during init
		NotAfter:              now.Add(RootValidity),
		KeyUsage:              x509.KeyUsageCertSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
		MaxPathLen:            1,
		ExtraExtensions:       extensions,
	}
	return sign(template, template, root.Public(), root)
}

// IssueQuorum returns a DER certificate for a host's quorum key.
func IssueQuorum(root PrivateKey, rootDER []byte, node fleet.NodeID, key fleet.PublicKey, now time.Time) ([]byte, error) {
	return issue(root, rootDER, fleet.RoleQuorum, node, key, now)
}

// IssueIssuer returns a DER certificate for a voter's issuing key. It can
// sign agent certificates but not other issuers.
func IssueIssuer(root PrivateKey, rootDER []byte, node fleet.NodeID, key fleet.PublicKey, now time.Time) ([]byte, error) {
	return issue(root, rootDER, fleet.RoleIssuer, node, key, now)
}

// IssueAgent returns a DER certificate for a host's agent key, valid for 30 days.
// The node ID must match the key.
func IssueAgent(issuer PrivateKey, issuerDER []byte, node fleet.NodeID, key fleet.PublicKey, now time.Time) ([]byte, error) {
	if node != fleet.NodeIDOf(key) {
		return nil, fleet.Errorf(fleet.Invalid, "certify %s: its agent key belongs to %s", node, fleet.NodeIDOf(key))
	}
	return issue(issuer, issuerDER, fleet.RoleAgent, node, key, now)
}

// issue creates every non-root certificate. The content depends only on the registered node
// and its key; the requester cannot influence it.
func issue(by PrivateKey, byDER []byte, role fleet.Role, node fleet.NodeID, key fleet.PublicKey, now time.Time) ([]byte, error) {
	wrap := func(err error) error { return fmt.Errorf("certify %s as %s: %w", node, role, err) }
	if by.IsZero() || key.IsZero() {
		return nil, wrap(errors.New("missing key"))
	}
	if _, err := fleet.ParseNodeID(string(node)); err != nil {
		return nil, wrap(err)
	}

	parent, err := x509.ParseCertificate(byDER)
	if err != nil {
		return nil, wrap(err)
	}
	parentKey, err := keyOf(parent)
	certifiesOwnKey := by.Public() == key
	if err != nil || parentKey != by.Public() || certifiesOwnKey {
		return nil, wrap(errors.New("the signing key does not match the signing certificate"))
	}
	id, err := certifyingFleet(parent, role)
	if err != nil {
		return nil, wrap(err)
	}

	validity := QuorumValidity
	if role == fleet.RoleAgent {
		validity = AgentValidity
	}
	template := &x509.Certificate{
		Subject:               pkix.Name{CommonName: string(node)},
		URIs:                  []*url.URL{{Scheme: "fleet", Host: string(id), Path: "/" + role.String() + "/" + string(node)}},
		NotBefore:             latest(now.Add(-NotBeforeSlack), parent.NotBefore),
		NotAfter:              now.Add(validity),
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth},
		BasicConstraintsValid: true,
	}
	if role == fleet.RoleIssuer {
		// An issuer is an authority that can sign only leaves.
		template.KeyUsage = x509.KeyUsageCertSign
		template.ExtKeyUsage = nil
		template.IsCA = true
		template.MaxPathLenZero = true
	}

	return sign(template, parent, key, by)
}

// certifyingFleet checks that parent may sign certificates for a role, and returns its fleet.
// Issuers certify agents, and the root certifies all other roles.
func certifyingFleet(parent *x509.Certificate, role fleet.Role) (fleet.ID, error) {
	first, err := FirstRootKey(parent)
	if err != nil {
		return "", err
	}

	if role == fleet.RoleAgent {
		name, err := parseCertificateName(parent)
		if err != nil || name.role != fleet.RoleIssuer {
			return "", errors.New("the signing certificate does not have the issuer role")
		}
		return name.fleet, nil
	}

	id := fleet.IDOf(first)
	if _, err := verifyRoot(parent, id); err != nil {
		return "", err
	}
	return id, nil
}

func sign(template, parent *x509.Certificate, key fleet.PublicKey, by PrivateKey) ([]byte, error) {
	// The template has no serial number, so crypto/x509 generates a random one.
	der, err := x509.CreateCertificate(rand.Reader, template, parent, ed25519.PublicKey(key[:]), by.Signer())
	if err != nil {
		return nil, fmt.Errorf("create certificate: %w", err)
	}
	return der, nil
}

// VerifyChain checks a chain exactly as a peer presents it, leaf first: either {quorum, root}
// or {agent, issuer, root}. The root may be a former one. Errors are of kind Expired when only
// the time is wrong, otherwise Unauthenticated. Quorum and issuer certificates do not expire.
//
// The caller must check revocation, and membership in trust.json or the Raft configuration.
func VerifyChain(chain []*x509.Certificate, fleetID fleet.ID, now time.Time) (Peer, error) {
	if len(chain) != 2 && len(chain) != 3 {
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
	if len(chain) == 3 {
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
	for i, role := range chainRoles[len(chain)] {
		check := checkTime
		if role == "quorum" || role == "issuer" {
			check = checkStart // see QuorumValidity
		}
		if err := check(chain[i], role, now); err != nil {
			return Peer{}, err
		}
	}
	return peer, nil
}

// chainRoles names the certificates of a chain in messages, by the chain's length.
var chainRoles = map[int][]string{2: {"quorum", "root"}, 3: {"agent", "issuer", "root"}}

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

// TLSCertificate joins a key and its chain, leaf first and root last, for
// crypto/tls.
func TLSCertificate(key PrivateKey, chainDER ...[]byte) tls.Certificate {
	c := tls.Certificate{Certificate: chainDER, PrivateKey: key.Signer()}
	if len(chainDER) > 0 {
		// Setting Leaf only avoids parsing on every handshake. An invalid leaf fails the handshake.
		c.Leaf, _ = x509.ParseCertificate(chainDER[0])
	}
	return c
}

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

// formatTime formats a time for messages.
func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
