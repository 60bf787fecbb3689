package pkgmanager

// A peer can change whatever a vendor's signature does not cover.

import (
	"encoding/xml"
	"strings"
	"testing"
)

func TestReleaseFieldsAreSigned(t *testing.T) {
	const (
		signed   = "Origin: vendor\nValid-Until: Mon, 01 Jan 2024 00:00:00 UTC\n"
		injected = "Valid-Until: Fri, 01 Jan 2100 00:00:00 UTC\nDate: Fri, 01 Jan 2100 00:00:00 UTC\n"
	)
	for name, text := range map[string]string{
		"detached signature":            signed,
		"white space in the blank line": "-----BEGIN PGP SIGNED MESSAGE-----\nHash: SHA256\n \t\r\n" + signed,
		"an escaped line":               "-----BEGIN PGP SIGNED MESSAGE-----\nHash: SHA256\n\n" + strings.Replace(signed, "Valid", "- Valid", 1),
		"armor headers": "-----BEGIN PGP SIGNED MESSAGE-----\nHash: SHA256\n" + injected + "\n" + signed +
			"-----BEGIN PGP SIGNATURE-----\n" + injected + "\nAAAA\n-----END PGP SIGNATURE-----\n",
	} {
		got := releaseFields(text)
		if got["Valid-Until"] != "Mon, 01 Jan 2024 00:00:00 UTC" || got["Date"] != "" {
			t.Errorf("%s: got %q", name, got)
		}
	}
}

func TestAmbiguousRPMLocations(t *testing.T) {
	for location, accepted := range map[string]bool{
		`<location href="Packages/a.rpm"/>`:                               true,
		`<location href="a.rpm" xml:base="http://example.net/"/>`:         false,
		`<location href="a.rpm" xml:base="http://example.net/" base=""/>`: false,
		`<location href="old.rpm" x:href="a.rpm" xmlns:x="urn:x"/>`:       false,
		`<location href="http://example.net/a"/><location href="a.rpm"/>`: false,
	} {
		var entry struct {
			Location rpmLocation `xml:"location"`
		}
		err := xml.Unmarshal([]byte("<package>"+location+"</package>"), &entry)
		if err == nil {
			_, err = entry.Location.pathUnderRoot("/repo", ".")
		}
		if (err == nil) != accepted {
			t.Errorf("%s: got %v, want accepted = %t", location, err, accepted)
		}
	}
}
