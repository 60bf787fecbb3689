package advisory

// These records have the irregular forms that vendors publish.

import (
	"fmt"
	"testing"
)

// moduleUpdate returns an AlmaLinux advisory for CVE-2026-000N, published on January N.
func moduleUpdate(n int, stream string, affected ...string) string {
	const fields = `"published":"2026-01-0%d","related":["CVE-2026-000%[1]d"],"summary":"Important: %s security update",`
	return osv(fmt.Sprint("ALSA-", n), fmt.Sprintf(fields, n, stream), affected...)
}

func modularFix(name, version string) string {
	return entry("AlmaLinux:8", name, "introduced=0 fixed="+version+".module_el8")
}

func TestModuleNameWithDigits(t *testing.T) {
	const installed = "389-ds-base 1.4.3-1.module_el8 389-ds-base - 389-ds:1.4"
	const want = "1 fix available 1.4.3-2.module_el8 ALSA-1"
	d := load(t, "almalinux-8", moduleUpdate(1, "389-ds:1.4", modularFix("389-ds-base", "1.4.3-2")))
	same(t, "a new import", match(d, installed), want)

	d, err := Load(compress([]byte(`{"Version":1,"Release":"almalinux-8"}
		{"ID":"ALSA-1","CVEs":["CVE-2026-0001"],"Summary":"389-ds:1.4 update","Streams":["ds:1.4"],
		"Affected":[{"Names":["389-ds-base"],"Fixed":"1.4.3-2.module_el8"}]}`)))
	if err != nil {
		t.Fatal(err)
	}
	same(t, "an import by 0.4.0", match(d, installed), want)
}

func TestAdvisoryOmitsMainPackage(t *testing.T) {
	d := load(t, "almalinux-8",
		moduleUpdate(1, "php:8.0", modularFix("libzip", "1.7-1")),
		moduleUpdate(2, "php:8.0", modularFix("php", "8.0.2-1"), modularFix("php-fpm", "8.0.2-1")),
		moduleUpdate(3, "python27:2.7", modularFix("babel", "2.5-1")),
		moduleUpdate(4, "nginx:1.24", modularFix("nginx", "1.24-1"), modularFix("nginx-filesystem", "1.24-1")),
		moduleUpdate(5, "nginx:1.24", modularFix("nginx-filesystem", "1.24-2")),
	)
	for installed, want := range map[string]string{
		"php 8.0.1-1.module_el8 php - php:8.0":               "1 unknown ALSA-1, 2 fix available 8.0.2-1.module_el8 ALSA-2",
		"php-fpm 8.0.1-1.module_el8 php - php:8.0":           "1 unknown ALSA-1, 2 fix available 8.0.2-1.module_el8 ALSA-2",
		"php 8.0.2-1.module_el8 php - php:8.0":               "",
		"php 7.4.1-1.module_el8 php - php:7.4":               "",
		"python2 2.7.18-1.module_el8 python2 - python27:2.7": "3 unknown ALSA-3",
		"nginx 1.24-1.module_el8 nginx - nginx:1.24":         "5 fix available 1.24-2.module_el8 ALSA-5",
		"nginx 1.24-2.module_el8 nginx - nginx:1.24":         "",
	} {
		same(t, installed, match(d, installed), want)
	}
}

func TestCVSS4(t *testing.T) {
	const v4 = `{"type":"CVSS_V4","score":"CVSS:4.0/AV:N/AC:L/AT:N/PR:N/UI:N/VC:H/VI:H/VA:H/SC:N/SI:N/SA:N/E:X/CR:X"}`
	const v3 = `{"type":"CVSS_V3","score":"CVSS:3.1/AV:N/AC:L/PR:N/UI:N/S:U/C:H/I:N/A:N"}`
	for vectors, want := range map[string]string{v4: "critical", v4 + "," + v3: "high"} {
		d := load(t, "debian-12", osv("DEBIAN-CVE-2026-0001", `"severity":[`+vectors+`],`, entry("Debian:12", "a", "fixed=1")))
		same(t, vectors, d.Describe("CVE-2026-0001").Severity, want)
	}
}

func tiffFix(binary, version string) string {
	binaries := fmt.Sprintf(`"ecosystem_specific":{"binaries":[{%q:%q}]},`, binary, version)
	return entry("SUSE:Linux Enterprise Module for Basesystem 15 SP6", "tiff", "introduced=0 fixed="+version, binaries)
}

func TestParallelVersionsOfSource(t *testing.T) {
	d := load(t, "sles-15.6",
		osv("SUSE-SU-1", cve1, tiffFix("libtiff5", "4.0.9-2")),
		osv("SUSE-SU-2", cve1, tiffFix("libtiff6", "4.6.0-2")),
	)
	for installed, want := range map[string]string{
		"libtiff5 4.0.9-1 tiff 4.0.9-1": "1 fix available 4.0.9-2 SUSE-SU-1",
		"libtiff5 4.0.9-2 tiff 4.0.9-2": "",
		"libtiff6 4.6.0-1 tiff 4.6.0-1": "1 fix available 4.6.0-2 SUSE-SU-2",
		"unlisted 4.6.0-1 tiff 4.6.0-1": "1 fix available 4.6.0-2 SUSE-SU-2",
		"libtiff3 3.8.2-1 tiff 3.8.2-1": "1 unknown SUSE-SU-2",
	} {
		same(t, installed, match(d, installed), want)
	}
}

func TestRecordIDWithSpace(t *testing.T) {
	d := load(t, "sles-15.6", osv("SUSE-SU-403 Forbidden-1", cve1, tiffFix("tiff", "4-2")))
	same(t, "findings", match(d, "tiff 4-1"), "1 fix available 4-2 SUSE-SU-403_Forbidden-1")
}

func TestSpecialKernels(t *testing.T) {
	cloud := entry("Rocky Linux:9", "kernel", "fixed=0:5.14.0-2.el9_4.cloud.1.0")
	d := load(t, "rocky-9",
		osv("RLSA-1", cve1, entry("Rocky Linux:9", "kernel", "fixed=0:5.14.0-2.el9_4")),
		osv("RXSA-1", cve1, cloud),
		osv("RXSA-2", cve2, cloud),
	)
	const cloudFix = "fix available 0:5.14.0-2.el9_4.cloud.1.0"
	for version, want := range map[string]string{
		"5.14.0-2.el9_4":           "",
		"5.14.0-1.el9_4":           "1 fix available 0:5.14.0-2.el9_4 RLSA-1, 2 unknown RXSA-2",
		"5.14.0-2.el9_4.cloud.0.1": "1 " + cloudFix + " RXSA-1, 2 " + cloudFix + " RXSA-2",
		"5.14.0-2.el9_4.cloud.1.0": "",
	} {
		same(t, version, match(d, "kernel "+version), want)
	}
}
