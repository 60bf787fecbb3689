package inventory

import (
	"os"
	"slices"
	"testing"

	"fleet/node/lib/testcheck"
)

// The second file is from "openssl x509 -in plain.pem -addtrust serverAuth -trustout".
func TestCertificateWithTrustSettings(t *testing.T) {
	plain, err := os.ReadFile("testdata/certificates/plain.pem")
	testcheck.NoError(t, err)
	trusted, err := os.ReadFile("testdata/certificates/trusted.pem")
	testcheck.NoError(t, err)

	got, want := parseCertificates(trusted), parseCertificates(plain)
	if len(want) != 1 || !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
