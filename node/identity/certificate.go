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
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"fleet/node/fleet"
)

// Certificate lifetimes. The root certificate effectively never expires: every host pins its
// key, so expiry could only lock all hosts out.
//
// The same holds for a voter's quorum and issuer certificates, which only the offline root key can
// renew. It is trust.json that ends a voter's authority, so VerifyChain ignores their end dates,
// including those of the 400-day certificates that releases before 0.5.0 issued.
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

// formatTime formats a time for messages.
func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
