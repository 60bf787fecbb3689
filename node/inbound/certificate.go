package inbound

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"log"
	"sync"
	"time"

	"fleet/node/lib/bounded"
	"fleet/node/lib/savedtext"
)

const maxCertificateFile = 256 << 10

// certificateFiles is a certificate that is read for each handshake, so that a renewal applies at once.
type certificateFiles struct {
	certFile string
	keyFile  string
	log      *log.Logger
	failures RareLog

	mu      sync.Mutex // guards the fields below
	certPEM []byte     // what current was parsed from
	keyPEM  []byte
	current *tls.Certificate
}

// LoadTLS returns the settings for a certificate chain and its key in PEM. While the files are
// unusable, as in the middle of a renewal, the previous certificate is served.
func LoadTLS(certFile, keyFile string, warnings *log.Logger) (*tls.Config, error) {
	files := &certificateFiles{certFile: certFile, keyFile: keyFile, log: warnings}
	if err := files.reload(); err != nil {
		return nil, err
	}
	return &tls.Config{MinVersion: tls.VersionTLS12, NextProtos: []string{"http/1.1"}, GetCertificate: files.get}, nil
}

func (f *certificateFiles) get(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.reload(); err != nil {
		f.failures.Print(f.log, "still serving the previous certificate: "+err.Error())
	}
	return f.current, nil
}

// reload replaces the current certificate if the files have changed.
func (f *certificateFiles) reload() error {
	certPEM, err := readPEM(f.certFile)
	if err != nil {
		return err
	}
	keyPEM, err := readPEM(f.keyFile)
	if err != nil {
		return err
	}
	if f.current != nil && bytes.Equal(certPEM, f.certPEM) && bytes.Equal(keyPEM, f.keyPEM) {
		return nil
	}

	pair, err := tls.X509KeyPair(certPEM, keyPEM)
	if err != nil {
		return fmt.Errorf("%s and %s are not a certificate and its unencrypted key in PEM: %w", f.certFile, f.keyFile, err)
	}
	if pair.Leaf != nil && time.Now().After(pair.Leaf.NotAfter) {
		f.log.Printf("the certificate %s expired at %s", f.certFile, pair.Leaf.NotAfter.Format(time.RFC3339))
	}
	f.certPEM = certPEM
	f.keyPEM = keyPEM
	f.current = &pair
	return nil
}

// readPEM reads a file that an editor may have saved in UTF-16, or with a byte order mark.
func readPEM(path string) ([]byte, error) {
	content, err := bounded.ReadFile(path, maxCertificateFile)
	if err != nil {
		return nil, err
	}
	text, err := savedtext.Transcode(content) // the text between PEM blocks can be in any code page
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return text, nil
}
