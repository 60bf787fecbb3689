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
	paths    [2]string // certificate chain and key
	log      *log.Logger
	failures RareLog

	mu      sync.Mutex // guards the fields below
	content [2][]byte
	current *tls.Certificate
}

// LoadTLS returns the settings for a certificate chain and its key in PEM. While the files are
// unusable, as in the middle of a renewal, the previous certificate is served.
func LoadTLS(certFile, keyFile string, warnings *log.Logger) (*tls.Config, error) {
	files := &certificateFiles{paths: [2]string{certFile, keyFile}, log: warnings}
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

func (f *certificateFiles) reload() (err error) {
	var content [2][]byte
	for i, path := range f.paths {
		if content[i], err = bounded.ReadFile(path, maxCertificateFile); err != nil {
			return err
		}
		if text, err := savedtext.UTF8(content[i]); err == nil {
			content[i] = text
		}
	}
	if f.current != nil && bytes.Equal(content[0], f.content[0]) && bytes.Equal(content[1], f.content[1]) {
		return nil
	}

	pair, err := tls.X509KeyPair(content[0], content[1])
	if err != nil {
		return fmt.Errorf("%s and %s are not a certificate and its unencrypted key in PEM: %w", f.paths[0], f.paths[1], err)
	}
	if pair.Leaf != nil && time.Now().After(pair.Leaf.NotAfter) {
		f.log.Printf("the certificate %s expired at %s", f.paths[0], pair.Leaf.NotAfter.Format(time.RFC3339))
	}
	f.content = content
	f.current = &pair
	return nil
}
