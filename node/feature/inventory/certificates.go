package inventory

import (
	"context"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/x509"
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
	var list []inventoryspec.Certificate
	seen := map[string]bool{}
	folders := 0
	for _, dir := range certificateDirs {
		err := filepath.WalkDir(h.path(dir), func(path string, d fs.DirEntry, err error) error {
			if err != nil {
				return nil //nolint:nilerr // skip missing or unreadable directories
			}

			name := filepath.ToSlash("/" + strings.TrimPrefix(strings.TrimPrefix(path, h.root), "/"))
			if d.IsDir() {
				folders++
				if folders > maxFolders {
					return fmt.Errorf("more than %d directories under %s", maxFolders, strings.Join(certificateDirs, ", "))
				}
				if slices.Contains(certificateSkipDirs, name) {
					return fs.SkipDir
				}
				return ctx.Err()
			}

			switch strings.ToLower(filepath.Ext(name)) {
			case ".pem", ".crt", ".cer", ".cert":
			default:
				return nil
			}
			// Symlinks in this directory point to the distribution's CA certificates.
			if d.Type()&fs.ModeSymlink != 0 && strings.HasPrefix(name, "/etc/ssl/certs/") {
				return nil
			}

			b, err := h.read(name)
			if err != nil {
				return nil //nolint:nilerr // a dangling symlink, or a large CA bundle
			}
			for _, c := range parseCertificates(b) {
				c.Path = name
				if !seen[c.Fingerprint] && len(list) < maxCertificates {
					seen[c.Fingerprint] = true
					list = append(list, c)
				}
			}
			return nil
		})
		if err != nil && !os.IsNotExist(err) {
			return nil, err
		}
	}
	return list, nil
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
		if block.Type == "CERTIFICATE" || block.Type == "TRUSTED CERTIFICATE" {
			ders = append(ders, block.Bytes)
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
