package advisories

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/advisory"
)

// numbered formats n numbers, starting at 1000.
func numbered(format string, n int) (all []string) {
	for i := range n {
		all = append(all, fmt.Sprintf(format, 1000+i))
	}
	return all
}

func TestSearchIsBounded(t *testing.T) {
	var file bytes.Buffer
	w, err := advisory.NewWriter(&file, "debian-12")
	testcheck.NoError(t, err)
	testcheck.NoError(t, w.Add(&advisory.Record{
		ID: "DSA-1-1", CVEs: numbered("CVE-2026-%d", 3000),
		Affected: []advisory.Affected{{Names: []string{"tar"}, Span: advisory.Span{Fixed: "2"}}},
	}))
	testcheck.NoError(t, w.Close())
	data, err := advisory.Load(&file)
	testcheck.NoError(t, err)

	for _, c := range []struct {
		name     string
		patterns []string
		fixes    int
		problem  string
	}{
		{"each syntax", []string{"dsa-1-1", "CVE-*-1000", "cve-2026-200?", "CVE-2026-300[12]", `CVE\-2026-3999*`, "CVE-2026-1"}, 15, ""},
		{"many names", numbered("CVE-2026-%d", 1000), 1000, ""},
		{"many prefixes", numbered("CVE-2026-%d*", 1000), 1000, ""},
		{"many wildcards", numbered("CVE-????-%d", 1000), 0, "too many patterns"},
		{"long pattern", []string{"CVE-[" + strings.Repeat("x", 8000) + "]"}, 0, "too many patterns"},
		{"everything", []string{"*"}, 0, "more than 2000 fixes"},
	} {
		resp := search(t.Context(), data, c.patterns)
		if len(resp.Fixes) != c.fixes || !strings.Contains(resp.Problem, c.problem) {
			t.Errorf("%s: %d fixes and the problem %q, want %d and %q", c.name, len(resp.Fixes), resp.Problem, c.fixes, c.problem)
		}
	}
}
