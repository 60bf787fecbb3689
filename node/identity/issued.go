package identity

import (
	"crypto/x509"
	"time"

	"fleet/node/fleet"
)

// CheckIssued verifies that the root key signed a certificate for this role (quorum or
// issuer), node and key, and that it is valid at now. A host calls it before installing the
// certificate.
func CheckIssued(der, rootDER []byte, role fleet.Role, node fleet.NodeID, key fleet.PublicKey, now time.Time) error {
	root, err := x509.ParseCertificate(rootDER)
	if err != nil {
		return errRefused("the root certificate: %w", err)
	}
	first, err := FirstRootKey(root)
	if err != nil {
		return err
	}
	id := fleet.IDOf(first)
	rootKey, err := verifyRoot(root, id)
	if err != nil {
		return err
	}

	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return errRefused("the %s certificate: %w", role, err)
	}
	gotKey, gotNode, err := verifyLink(cert, root, rootKey, id, role)
	if err != nil {
		return err
	}
	if gotNode != node || gotKey != key {
		return errRefused("the %s certificate is for another host or key", role)
	}
	return checkTime(cert, role.String(), now)
}
