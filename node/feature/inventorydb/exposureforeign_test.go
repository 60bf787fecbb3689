package inventorydb

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/advisory"
	"fleet/node/spec/inventoryspec"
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

// Hosts run AlmaLinux 9, and each has one rpm. Only the distribution's own build for release 8 is a leftover.
// A host that is both affected and unknown is subtracted once from those that are not affected.
func TestLeftoverRPMsAreUnknown(t *testing.T) {
	h, f := exposedFleet(t)
	h.advisories.load(t, "almalinux-9", sshCVE+" openssh 2-1.el9")
	for name, p := range map[string]inventoryspec.Application{
		"affected": {Name: "openssh", FullVersion: "1-1.el8", Publisher: "AlmaLinux"},
		"clean":    {Name: "python3", FullVersion: "3.9.18-1.el9_3", Publisher: "AlmaLinux"},
		"leftover": {Name: "compat-openssl10", FullVersion: "1:1.0.2o-4.el8_6", Publisher: "AlmaLinux"},
		"module":   {Name: "python36", FullVersion: "3.6.8-38.module_el8.5.0+2569+5c5719bc", Publisher: "AlmaLinux"},
		"shim":     {Name: "shim-x64", FullVersion: "15-15.el8_2", Publisher: "AlmaLinux"},
		"vendor":   {Name: "backup-agent", FullVersion: "5.0-1.el7", Publisher: "Example Inc."},
	} {
		p.Source, p.SourceVersion, p.Manager = p.Name, p.FullVersion, "rpm"
		h.enrol(t, name, nil)
		list, packed := h.report(t, name, map[string]inventoryspec.Content{
			"AWS:Application":                 inventoryspec.Rows([]inventoryspec.Application{p}),
			"AWS:InstanceInformation":         inventoryspec.Rows([]inventoryspec.Instance{{PlatformId: "almalinux", PlatformVersion: "9.4"}}),
			"AWS:InstanceDetailedInformation": inventoryspec.Rows([]inventoryspec.System{{Virtualization: "lxc"}}),
			"Fleet:Kernel":                    inventoryspec.Rows([]inventoryspec.Kernel{}),
			inventoryspec.RepositoryType:      inventoryspec.Rows([]inventoryspec.Repository{}),
			inventoryspec.ReplacedType:        inventoryspec.Rows([]inventoryspec.Replaced{}),
		})
		testcheck.NoError(t, f.Take(t.Context(), list, packed))
	}

	h.wantExposure(t, f, fleet.DescribeExposureRequest{}, sshCVE+" [fix available:1]; ?affected; ?leftover; ?module")
	if got := *h.exposure(t, f, fleet.DescribeExposureRequest{CVE: sshCVE}).NotAffected; got != 3 {
		t.Errorf("got %d hosts that are not affected, want 3: clean, shim and vendor", got)
	}
}
