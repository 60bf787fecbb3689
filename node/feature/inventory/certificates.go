package inventory

import (
	"context"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/x509"
	"encoding/asn1"
	"encoding/pem"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/inventoryspec"
)

// Directories to search for service certificates, and subdirectories to skip because they hold
// CA trust stores or superseded certificates.
var (
	certificateDirs     = []string{"/etc", "/var/lib/acme", "/var/lib/caddy", "/var/lib/kubelet/pki"}
	certificateSkipDirs = []string{
		"/etc/ca-certificates", "/etc/pki/ca-trust", "/etc/pki/java", "/etc/letsencrypt/archive", "/etc/ssl/certs/java",
	}
)

const (
	maxFolders      = 5000 // directories that one collector may visit
	maxChain        = 10   // certificates per file; a file with more is treated as a CA bundle
	maxCertificates = 1000
)

// certificates finds the certificates that services of this host use.
func (h host) certificates(ctx context.Context) ([]inventoryspec.Certificate, error) {
	search := &certificateSearch{host: h, seen: map[string]bool{}}
	visit := func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return nil //nolint:nilerr // skip missing or unreadable directories
		}

		belowRoot := strings.TrimPrefix(path, h.root)
		name := filepath.ToSlash("/" + strings.TrimPrefix(belowRoot, "/"))
		if entry.IsDir() {
			return search.enterFolder(ctx, name)
		}
		if mayHoldServiceCertificate(name, entry) {
			search.addFile(name)
		}
		return nil
	}

	for _, dir := range certificateDirs {
		err := filepath.WalkDir(h.path(dir), visit)
		if err != nil && !os.IsNotExist(err) {
			return nil, err
		}
	}
	if len(search.found) > maxCertificates { // the others could be the ones that expire
		return nil, fmt.Errorf("more than %d certificates under %s", maxCertificates, strings.Join(certificateDirs, ", "))
	}
	return search.found, nil
}

// SearchesForCertificate reports whether a Linux host would find a certificate at this path. It is true
// for anything but an absolute path, such as a certificate store of Windows.
func SearchesForCertificate(name string) bool {
	contains := func(dir string) bool { return strings.HasPrefix(name, dir+"/") }
	searched := slices.ContainsFunc(certificateDirs, contains) && !slices.ContainsFunc(certificateSkipDirs, contains)
	return searched || !strings.HasPrefix(name, "/")
}

// certificateSearch is the state of one walk through certificateDirs.
type certificateSearch struct {
	host    host
	folders int             // how many it has entered
	seen    map[string]bool // the fingerprints in found
	found   []inventoryspec.Certificate
}

// enterFolder returns fs.SkipDir to skip a folder, or another error to end the search.
func (s *certificateSearch) enterFolder(ctx context.Context, name string) error {
	s.folders++
	if s.folders > maxFolders {
		return fmt.Errorf("more than %d directories under %s", maxFolders, strings.Join(certificateDirs, ", "))
	}
	if slices.Contains(certificateSkipDirs, name) {
		return fs.SkipDir
	}
	return ctx.Err()
}

// addFile adds the certificates of a file that no earlier file had.
func (s *certificateSearch) addFile(name string) {
	content, err := s.host.read(name)
	if err != nil {
		return // a dangling symlink, or a large CA bundle
	}

	for _, c := range parseCertificates(content) {
		if s.seen[c.Fingerprint] || len(s.found) > maxCertificates {
			continue
		}
		c.Path = name
		s.seen[c.Fingerprint] = true
		s.found = append(s.found, c)
	}
}

func mayHoldServiceCertificate(name string, entry fs.DirEntry) bool {
	// Symlinks in this directory point to the distribution's CA certificates.
	isSymlink := entry.Type()&fs.ModeSymlink != 0
	if isSymlink && strings.HasPrefix(name, "/etc/ssl/certs/") {
		return false
	}

	switch strings.ToLower(filepath.Ext(name)) {
	case ".pem", ".crt", ".cer", ".cert":
		return true
	}
	return false
}

// parseCertificates parses a PEM or DER file. It ignores private keys, and returns nil for a
// CA bundle.
func parseCertificates(b []byte) []inventoryspec.Certificate {
	const asn1Sequence = 0x30 // the first byte of a DER certificate

	var ders [][]byte
	if len(b) > 0 && b[0] == asn1Sequence {
		ders = append(ders, b)
	}
	for len(ders) <= maxChain {
		block, rest := pem.Decode(b)
		if block == nil {
			break
		}
		b = rest
		switch block.Type {
		case "CERTIFICATE":
			ders = append(ders, block.Bytes)
		case "TRUSTED CERTIFICATE":
			ders = append(ders, withoutTrustSettings(block.Bytes))
		}
	}
	if len(ders) > maxChain {
		return nil
	}

	var list []inventoryspec.Certificate
	for _, der := range ders {
		c, err := x509.ParseCertificate(der)
		if err != nil {
			continue // not an X.509 certificate
		}

		names := slices.Clone(c.DNSNames)
		for _, ip := range c.IPAddresses {
			names = append(names, ip.String())
		}
		list = append(list, inventoryspec.Certificate{
			Subject:     c.Subject.String(),
			Names:       strings.Join(names, ","),
			Issuer:      c.Issuer.String(),
			NotBefore:   c.NotBefore,
			NotAfter:    c.NotAfter,
			Key:         keyOf(c),
			Fingerprint: fleet.Sum(der).String(),
		})
	}
	return list
}

// withoutTrustSettings removes the settings that OpenSSL appends to a trusted certificate, which
// x509.ParseCertificate would reject. It returns nil for invalid input.
func withoutTrustSettings(der []byte) []byte {
	var certificate asn1.RawValue
	if _, err := asn1.Unmarshal(der, &certificate); err != nil {
		return nil
	}
	return certificate.FullBytes
}

func keyOf(c *x509.Certificate) string {
	switch k := c.PublicKey.(type) {
	case *rsa.PublicKey:
		return fmt.Sprintf("RSA %d", k.N.BitLen())
	case *ecdsa.PublicKey:
		return "ECDSA " + k.Curve.Params().Name
	case ed25519.PublicKey:
		return "Ed25519"
	}
	return c.PublicKeyAlgorithm.String()
}
