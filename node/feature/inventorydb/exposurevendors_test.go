package inventorydb

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/advisory"
)

func TestQueryWarnsAboutUnratedCVEs(t *testing.T) {
	h, f := exposedFleet(t) // its advisories have no ratings
	h.debian(t, f, "web1", debian{release: "12.9", container: true, packages: []string{"sshd openssh 1"}})

	for condition, want := range map[string]bool{
		"Severity IN ('critical', 'high')":          true,
		"Severity = 'critical' OR Severity IS NULL": false,
		"Package = 'sshd'":                          false,
	} {
		r, err := f.Query(t.Context(), h.question("SELECT node, Severity FROM cve WHERE "+condition, ""))
		testcheck.NoError(t, err)
		if warned := strings.Contains(fmt.Sprint(r.Warnings), "no rating"); warned != want {
			t.Errorf("%s: got the warnings %q", condition, r.Warnings)
		}
	}
}

func TestUnratedSortsBeforeMedium(t *testing.T) {
	if compareUrgency(fleet.Vulnerability{}, fleet.Vulnerability{Severity: "medium"}) >= 0 {
		t.Error("an unrated CVE comes after a medium one")
	}
}

func TestBinariesOfOneSourceAreMatchedSeparately(t *testing.T) {
	var file bytes.Buffer
	w, err := advisory.NewWriter(&file, "sles-15.6")
	testcheck.NoError(t, err)
	testcheck.NoError(t, w.Add(&advisory.Record{ID: "SUSE-SU-1", CVEs: []string{openCVE}, Affected: []advisory.Affected{
		{Names: []string{"tiff"}, Binaries: []string{"libtiff5"}, Span: advisory.Span{Fixed: "4.0-2"}},
		{Names: []string{"tiff"}, Binaries: []string{"tiff"}, Span: advisory.Span{Fixed: "4.6-2"}},
	}}))
	testcheck.NoError(t, w.Close())
	data, err := advisory.Load(&file)
	testcheck.NoError(t, err)

	x := &exposure{only: func(string) bool { return true }}
	class := &hostClass{data: data, matched: map[matchKey][]advisory.Finding{}}
	for name, want := range map[string]int{"libtiff5": 0, "tiff": 1} {
		findings := x.match(class, advisory.Package{Name: name, Version: "4.0-2", Source: "tiff", SourceVersion: "4.0-2"})
		if len(findings) != want {
			t.Errorf("%s: got %v, want %d findings", name, findings, want)
		}
	}
}
