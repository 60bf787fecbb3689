package advisories

import (
	"bytes"
	"slices"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/node/spec/advisory"
)

// A host has tar 2. One fix is installed, two CVEs are fixed in version 3, and one has no fix.
func TestMissingFixes(t *testing.T) {
	var file bytes.Buffer
	w, err := advisory.NewWriter(&file, "debian-12")
	testcheck.NoError(t, err)
	for cve, fixed := range map[string]string{"CVE-2026-1": "2", "CVE-2026-2": "3", "CVE-2026-3": "3", "CVE-2026-4": ""} {
		testcheck.NoError(t, w.Add(&advisory.Record{
			ID: "DEBIAN-" + cve, CVEs: []string{cve},
			Affected: []advisory.Affected{{Names: []string{"tar", "absent"}, Span: advisory.Span{Fixed: fixed}}},
		}))
	}
	testcheck.NoError(t, w.Close())
	data, err := advisory.Load(&file)
	testcheck.NoError(t, err)

	resp := missingFixes(data, []rpc.SourceVersion{{Source: "tar", Version: "2"}, {Source: "tar", Version: "2"}})

	want := []rpc.Fix{{ID: "CVE-2026-2", Source: "tar", Fixed: "3"}}
	if !slices.Equal(resp.Fixes, want) || resp.Problem != "" {
		t.Errorf("got %+v, want only the fixes %+v", resp, want)
	}
}
