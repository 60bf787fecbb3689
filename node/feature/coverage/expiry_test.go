package coverage

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"testing"
	"time"

	"fleet/node/command/engine"
	"fleet/node/lib/testcheck"
)

func TestCertificateExpiry(t *testing.T) {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	public, key, _ := ed25519.GenerateKey(nil)
	for _, c := range []struct {
		days       []int
		ca, client int // warnings
	}{{nil, 0, 0}, {[]int{22}, 0, 0}, {[]int{20}, 1, 1}, {[]int{-1}, 1, 1}, {[]int{90, -1}, 0, 1}} {
		bundle := ""
		for _, days := range c.days {
			template := &x509.Certificate{NotAfter: now.AddDate(0, 0, days)}
			der, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
			testcheck.NoError(t, err)
			bundle += string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
		}
		var ca, client Work
		s := &Survey{in: engine.Input{Time: now.UnixNano()}}
		s.checkCA(&ca, bundle)
		s.checkClientCert(&client, bundle)
		if len(ca.warnings) != c.ca || len(client.warnings) != c.client {
			t.Errorf("%v days: got %v and %v", c.days, ca.warnings, client.warnings)
		}
	}
}
