package outbound

import (
	"crypto/x509"
	"os"
	"path/filepath"
	"runtime"
)

// Where Linux distributions keep their trusted CAs. The first readable bundle counts.
var (
	rootBundles = []string{
		"/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem",
		"/etc/pki/tls/cacert.pem", "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem", "/etc/ssl/cert.pem",
	}
	rootDirs = []string{"/etc/ssl/certs", "/etc/pki/tls/certs"}
)

// currentRoots reads the CAs that the host trusts now; crypto/x509 reads them only
// once per process. It returns nil, which selects the system's verifier, on other systems.
func currentRoots() *x509.CertPool {
	if runtime.GOOS != "linux" {
		return nil
	}

	pool := x509.NewCertPool()
	add := func(path string) bool {
		pem, err := os.ReadFile(path)
		return err == nil && pool.AppendCertsFromPEM(pem)
	}

	bundles, dirs := rootBundles, rootDirs
	if file := os.Getenv("SSL_CERT_FILE"); file != "" {
		bundles = []string{file}
	}
	if list := os.Getenv("SSL_CERT_DIR"); list != "" {
		dirs = filepath.SplitList(list)
	}

	for _, bundle := range bundles {
		if add(bundle) {
			break
		}
	}
	for _, dir := range dirs {
		entries, _ := os.ReadDir(dir) // each distribution has only some of them
		for _, e := range entries {
			add(filepath.Join(dir, e.Name()))
		}
	}
	return pool
}
