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

// importOSV imports the Debian 12 part of a record. Each entry is "RELEASE SOURCE [FIXED]".
func (h *quorumHost) importOSV(t *testing.T, cve string, entries ...string) {
	t.Helper()
	var affected []string
	for _, entry := range entries {
		words := strings.Fields(entry)
		events := `{"introduced": "0"}`
		if len(words) > 2 {
			events += fmt.Sprintf(`, {"fixed": %q}`, words[2])
		}
		const item = `{"package": {"ecosystem": "Debian:%s", "name": %q}, "ranges": [{"type": "ECOSYSTEM", "events": [%s]}]}`
		affected = append(affected, fmt.Sprintf(item, words[0], words[1], events))
	}
	osv := fmt.Sprintf(`{"id": "DEBIAN-%s", "modified": "2026-12-01T00:00:00Z", "affected": [%s]}`, cve, strings.Join(affected, ","))

	var file bytes.Buffer
	w, err := advisory.NewWriter(&file, "debian-12")
	testcheck.NoError(t, err)
	testcheck.NoError(t, advisory.ReadJSON(strings.NewReader(osv), false, func(release advisory.Release, r *advisory.Record) error {
		if release != "debian-12" {
			return nil
		}
		return w.Add(r)
	}))
	testcheck.NoError(t, w.Close())
	h.advisories.data["debian-12"], err = advisory.Load(&file)
	testcheck.NoError(t, err)
}

// Only Debian 12's data is imported. It says nothing about a package that is left over from Debian 11,
// and its versions say nothing about a backport.
func TestForeignPackagesAreUnknown(t *testing.T) {
	h, f := exposedFleet(t)
	h.importOSV(t, sshCVE, "11 python3.9 3.9.2-1+deb11u2", "11 python2.7", "12 python3.11 3.11.2-6", "13 python3.13 3.13.1-1")
	for name, installed := range map[string]string{
		"backport": "python3.11 python3.11 3.11.9-1~bpo12+1",
		"clean":    "python3.11 python3.11 3.11.2-6",
		"fixed":    "python3.9 python3.9 3.9.2-1+deb11u2",
		"leftover": "libpython3.9 python3.9 3.9.2-1",
		"unfixed":  "python2.7 python2.7 2.7.18-8",
	} {
		h.debian(t, f, name, debian{release: "12", container: true, packages: []string{installed}})
	}

	h.wantExposure(t, f, fleet.DescribeExposureRequest{CVE: sshCVE}, sshCVE+" []; ?backport; ?leftover; ?unfixed")
	h.wantExposure(t, f, fleet.DescribeExposureRequest{}, "?leftover; ?unfixed")

	// The CVE matters to the rule fleet:exploited only once it is in the catalog.
	const exploited = "SELECT node, group_concat(DISTINCT CVE ORDER BY CVE) AS CVEs FROM cve WHERE Exploited AND AcceptedUntil IS NULL GROUP BY node_id"
	if verdicts, warnings := h.judge(t, f, exploited); verdicts != "" || len(warnings) > 0 {
		t.Errorf("got %q with the warnings %q, want neither", verdicts, warnings)
	}
	h.advisories.load(t, advisory.KEV, sshCVE)
	h.want(t, f, exploited, "", " ?leftover ?unfixed")
}
