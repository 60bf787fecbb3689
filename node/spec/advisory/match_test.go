package advisory

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func anyID(string) bool { return true }

// pkg parses "NAME VERSION [SOURCE SOURCEVERSION [MODULE]] [; BUILTUSING]".
func pkg(text string) Package {
	text, builtUsing, _ := strings.Cut(text, "; ")
	f := strings.Fields(text)
	if len(f) == 2 {
		f = append(f, f...)
	}
	f = append(f, "")
	return Package{f[0], f[1], f[2], f[3], f[4], builtUsing}
}

// match returns the findings on one line, with 1 for CVE-2026-0001.
func match(d *Data, p string, channels ...string) string {
	var all []string
	for _, f := range d.Match(pkg(p), channels, anyID) {
		all = append(all, strings.Join(strings.Fields(fmt.Sprintln(f.CVE, f.Status, f.Fixed, f.Advisory)), " "))
	}
	return strings.ReplaceAll(strings.Join(all, ", "), "CVE-2026-000", "")
}

const cve1, cve2 = `"upstream":["CVE-2026-0001"],`, `"upstream":["CVE-2026-0002"],`

func TestRanges(t *testing.T) {
	for events, want := range map[string]string{
		"introduced=0 fixed=2":                      "0~1 1",
		"fixed=4 introduced=3 fixed=2 introduced=1": "1 3",
		"introduced=0 fixed=2 introduced=2 fixed=3": "0~1 1 2",
		"last_affected=3 introduced=2":              "2 3",
		"introduced=3 fixed=<unfixed>":              "3 4",
	} {
		d, got := load(t, "debian-12", osv("DSA-1-1", "", entry("Debian:12", "a", events))), ""
		for _, version := range []string{"0~1", "1", "2", "3", "4"} {
			if match(d, "a "+version) != "" {
				got += " " + version
			}
		}
		same(t, events, got, want)
	}
}

func TestMatch(t *testing.T) {
	const debian, ubuntu, pro, alma, rocky = "Debian:12", "Ubuntu:22.04:LTS", "Ubuntu:Pro:22.04:LTS", "AlmaLinux:8", "Rocky Linux:9"
	const rhel, eus, sles = "Red Hat:enterprise_linux:9::baseos", "Red Hat:rhel_eus:9.2::baseos", "SUSE:Linux Enterprise Server 15 SP4"
	older := func(record string) string { return strings.Replace(record, "2026-01-02", "2026-01-01", 1) }
	data := map[Release][]string{
		"debian-12": {
			osv("DSA-1-1", cve1, entry(debian, "util-linux", "fixed=2.38-5+deb12u1"), entry(debian, "inetutils", "fixed=2:2.4-2"), entry(debian, "linux", "fixed=6.1.76-1")),
			osv("DSA-2-1", cve2, entry(debian, "revised", "fixed=2")), older(osv("DSA-2-1", cve2, entry(debian, "revised", "fixed=3"))),
			older(osv("DSA-3-1", cve2, entry(debian, "withdrawn", "fixed=2"))), osv("DSA-3-1", cve2+`"withdrawn":"2026-01-02",`, entry(debian, "withdrawn", "fixed=2")),
			osv("DSA-4-1", cve2, entry(debian, "twice", "fixed=3")), osv("DSA-5-1", cve2, entry(debian, "twice", "fixed=2")),
		},
		"ubuntu-22.04": {
			osv("UBUNTU-CVE-2026-0001", "", entry(ubuntu, "a", "fixed=2"), entry(ubuntu, "b", "fixed=2"), entry(ubuntu, "open", "introduced=0"),
				entry(ubuntu, "paid", "introduced=0"), entry(pro, "paid", "fixed=1+esm1"), entry(ubuntu, "linux-aws", "fixed=5.15.0-9.10")),
			osv("USN-1-1", cve1, entry(ubuntu, "a", "fixed=2"), entry(ubuntu, "b", "fixed=5")),
		},
		"almalinux-8": {
			osv("ALSA-1", cve1+`"summary":"Low: nodejs:10 update",`, entry(alma, "nodejs", "fixed=1:10.24-1.module_el8")),
			osv("ALSA-2", cve2+`"summary":"Low: nodejs:12 update",`, entry(alma, "nodejs", "fixed=1:12.22-1.module_el8"), entry(alma, "helper", "fixed=1.0-2.module_el8")),
			osv("ALSA-3", "", entry(alma, "nodejs", "fixed=1:14.1-1.module_el8"), entry(alma, "ssl-libs", "fixed=1:3.0-2.el8")),
			osv("ALSA-4", `"summary":"Low: virt:rhel update",`, entry(alma, "moved", "fixed=1.0-2.module_el8")),
		},
		"rocky-9": {osv("RLSA-1", cve1, entry(rocky, "ssl", "fixed=1:3.0-2.el9"), entry(rocky, "lvm2", "fixed=9:2.03-2.el9"))},
		"rhel-9": {
			osv("RHSA-1", cve1, entry(rhel, "a", "fixed=0:1-9.el9")), osv("RHSA-2", cve1, entry(eus, "a", "fixed=0:1-2.el9_2")),
			osv("RHSA-3", cve2, entry(rhel, "shifted-0:1-2.el9.src.rpm", "fixed=1"), entry(rhel, "garbled", "fixed=x:1")),
		},
		"sles-15.4": {osv("SUSE-SU-1", cve1, entry(sles+"-LTSS", "a", "fixed=2-1"))},
	}
	for _, c := range [][4]string{
		{"debian-12", "bsdutils 1:2.38-5+b1 util-linux 2.38-5", "", "1 fix available 2.38-5+deb12u1 DSA-1-1"},
		{"debian-12", "telnet 0.17+2.4-2 inetutils 2:2.4-2", "", ""},
		{"debian-12", "linux-image-6.1.0-17-amd64 6.1.69-1 linux-signed-amd64 6.1.69+1; linux (= 6.1.69-1)", "", "1 fix available 6.1.76-1 DSA-1-1"},
		{"debian-12", "linux-image-6.1.0-18-amd64 6.1.76-1 linux-signed-amd64 6.1.76+1", "", ""},
		{"debian-12", "revised 1", "", "2 fix available 2 DSA-2-1"},
		{"debian-12", "withdrawn 1", "", ""},
		{"debian-12", "twice 1", "", "2 fix available 3 DSA-4-1"},
		{"ubuntu-22.04", "linux-image-5.15.0-8-aws 5.15.0-8.9 linux-signed-aws 5.15.0-8.9", "", "1 fix available 5.15.0-9.10 UBUNTU-1"},
		{"ubuntu-22.04", "a 1", "", "1 fix available 2 USN-1-1"},
		{"ubuntu-22.04", "a 1", subscription, "1 fix available 2 USN-1-1"},
		{"ubuntu-22.04", "b 3", "", ""},
		{"ubuntu-22.04", "open 1", "", "1 no fix yet UBUNTU-1"},
		{"ubuntu-22.04", "paid 1", "", "1 needs subscription 1+esm1 UBUNTU-1"},
		{"ubuntu-22.04", "paid 1", subscription, "1 fix available 1+esm1 UBUNTU-1"},
		{"ubuntu-22.04", "paid 1+esm1", "", ""},
		{"almalinux-8", "nodejs 1:10.21-3.module_el8 nodejs - nodejs:10", "", "1 fix available 1:10.24-1.module_el8 ALSA-1"},
		{"almalinux-8", "nodejs 1:14.0-1.module_el8 nodejs - nodejs:14", "", "ALSA-3 fix available 1:14.1-1.module_el8 ALSA-3"},
		{"almalinux-8", "nodejs 1:8.0-1.el8", "", ""},
		{"almalinux-8", "helper 1.0-1.el8", "", ""},
		{"almalinux-8", "moved 1.0-1.el8", "", "ALSA-4 fix available 1.0-2.module_el8 ALSA-4"},
		{"almalinux-8", "ssl-libs 1:3.0-1.el8 ssl 1:3.0-1.el8", "", "ALSA-3 fix available 1:3.0-2.el8 ALSA-3"},
		{"rocky-9", "ssl-libs 3.1-1.el9 ssl 3.1-1.el9", "", "1 fix available 1:3.0-2.el9 RLSA-1"},
		{"rocky-9", "mapper 9:1.02-1.el9 lvm2 2.03-1.el9", "", "1 fix available 9:2.03-2.el9 RLSA-1"},
		{"rocky-9", "mapper 9:1.02-2.el9 lvm2 2.03-2.el9", "", ""},
		{"rhel-9", "a 1-1.el9", "eus-9.2", "1 fix available 0:1-2.el9_2 RHSA-2"},
		{"rhel-9", "a 1-2.el9_2", "eus-9.2", ""},
		{"rhel-9", "a 1-3.el9", "eus-9.4", "1 fix available 0:1-9.el9 RHSA-1"},
		{"rhel-9", "a 1-3.el9", "", "1 fix available 0:1-9.el9 RHSA-1"},
		{"rhel-9", "shifted 9-1", "", "2 unknown RHSA-3"},
		{"rhel-9", "garbled 9-1", "", "2 unknown RHSA-3"},
		{"sles-15.4", "a 1-1", "", "1 needs subscription 2-1 SUSE-SU-1"},
		{"sles-15.4", "a 1-1", subscription, "1 fix available 2-1 SUSE-SU-1"},
	} {
		same(t, c[:3], match(load(t, Release(c[0]), data[Release(c[0])]...), c[1], strings.Fields(c[2])...), c[3])
	}

	streams, node10 := load(t, "almalinux-8", data["almalinux-8"]...), pkg("nodejs 1:10.21-3.module_el8 nodejs - nodejs:10")
	same(t, "other streams", fmt.Sprint(streams.OnlyOtherStreams(node10, "CVE-2026-0001"), streams.OnlyOtherStreams(node10, "cve-2026-0002")), "false true")

	d := load(t, "ubuntu-22.04", data["ubuntu-22.04"]...)
	for id, want := range map[string]string{
		"CVE-2026-0001": "[{a 2} {b 5} {linux-aws 5.15.0-9.10} {open } {paid 1+esm1}]", "USN-1-1": "[{a 2} {b 5}]", "CVE-2026-0002": "[]",
	} {
		same(t, id, strings.ReplaceAll(fmt.Sprint(d.Fixes(func(s string) bool { return s == id }, 100)), id+" ", ""), want)
	}
	same(t, "record", fmt.Sprintln(d.Describe("CVE-2026-0001").ID, d.InKernel("CVE-2026-0001"), d.InKernel("CVE-2026-0002")), "UBUNTU-CVE-2026-0001 true false")
}

func TestRunningKernel(t *testing.T) {
	images := map[Release][]string{
		"debian-12": {
			"linux-image-6.1.0-17-amd64 6.1.69-1 linux-signed-amd64 6.1.69+1; linux (= 6.1.69-1)", "linux-image-6.1.0-18-amd64 6.1.76-1 linux 6.1.76-1",
			"linux-image-6.1.0-19-rt-amd64 6.1.82-1 linux 6.1.82-1", "linux-image-6.5.0-0-arm64 6.5.3-1~bpo12+1 linux 6.5.3-1~bpo12+1", "linux-image-6.6.1 6.6.1-1 linux-upstream 6.6.1-1",
		},
		"debian-13":    {"linux-image-6.12.38+deb13-amd64 6.12.38-1 linux 6.12.38-1", "linux-image-6.12.41+deb13-amd64 6.12.41-1 linux 6.12.41-1"},
		"ubuntu-22.04": {"linux-image-5.15.0-8-aws 5.15.0-8.9 linux-signed-aws 5.15.0-8.9", "linux-image-6.8.0-1-aws 6.8.0-1.2 linux-signed-aws-6.8 6.8.0-1.2"},
		"rhel-9":       {"kernel-core 5.14.0-1.el9", "kernel-core 5.14.0-10.el9", "kernel-rt-core 5.14.0-1.el9"},
		"sles-15.5":    {"kernel-default 5.14.21-55.7.1", "kernel-default 5.14.21-55.73.1", "kernel-azure 5.14.21-55.7.1"},
	}
	for _, c := range [][4]string{
		{"debian-12", "6.1.0-17-amd64", "#1 SMP Debian 6.1.69-1 (2026-01-01)", "linux 6.1.69-1, newest 6.1.76-1"},
		{"debian-12", "6.1.0-18-amd64", "#1 SMP Debian 6.1.75-1 (2026-01-01)", "linux 6.1.75-1, newest 6.1.76-1"},
		{"debian-12", "6.1.0-9-amd64", "#1 SMP Debian 6.1.27-1 (2026-01-01)", "linux 6.1.27-1, newest 6.1.76-1"},
		{"debian-12", "6.5.0-0-arm64", "", "is from backports, which has no advisory data"},
		{"debian-12", "6.6.1", "#1 SMP", "is not from an installed package of the distribution"},
		{"debian-13", "6.12.38+deb13-amd64", "", "linux 6.12.38-1, newest 6.12.41-1"},
		{"ubuntu-22.04", "5.15.0-8-aws", "#9-Ubuntu SMP", "linux-aws 5.15.0-8.9, newest 6.8.0-1.2"},
		{"rhel-9", "5.14.0-1.el9.x86_64", "", "kernel-core 5.14.0-1.el9, newest 5.14.0-10.el9"},
		{"rhel-9", "5.14.0-1.el9.x86_64+rt", "", "kernel-rt-core 5.14.0-1.el9, newest 5.14.0-1.el9"},
		{"rhel-9", "5.14.0-2.el9.x86_64", "", "is not from an installed package of the distribution"},
		{"sles-15.5", "5.14.21-55.7-default", "", "kernel-default 5.14.21-55.7.1, newest 5.14.21-55.73.1"},
	} {
		release, installed := Release(c[0]), []Package{}
		for _, text := range images[release] {
			if installed = append(installed, pkg(text)); !IsImage(pkg(text).Name) || !release.IsKernel(pkg(text)) {
				t.Errorf("%s is not a kernel image", text)
			}
		}
		running, newest, got := release.RunningKernel(c[1], c[2], installed)
		if name, version := release.Key(running); got == "" {
			got = name + " " + version + ", newest " + newest.Version
		}
		same(t, c[1], strings.TrimPrefix(got, "the running kernel "+c[1]), c[3])
	}
	same(t, "other packages", fmt.Sprint(IsDebKernel("linux-firmware"), IsImage("linux-image-amd64"), Release("rhel-9").IsKernel(pkg("kernel-headers 1"))), "false false false")
}

func TestDefinitions(t *testing.T) {
	set, limit := &Set{Newest: "2026-01-01T00:00:00Z", MaxAgeDays: 10}, time.Date(2026, 1, 11, 0, 0, 0, 0, time.UTC)
	same(t, "at the limit", set.TooOld("rhel-9", limit), "")
	same(t, "after it", set.TooOld("rhel-9", limit.Add(time.Second)), "the advisory data for rhel-9 ends on 2026-01-01, more than 10 days ago")
	for content, want := range map[string]string{`{"Newest":"today","MaxAgeDays":1}`: "invalid Newest", `{"Newest":"2026-01-01T00:00:00Z"}`: "invalid maximum age"} {
		_, err := ParseSet([]byte(content))
		testcheck.Error(t, err, fleet.Invalid, want)
	}
	for want, a := range map[string]*Acceptance{"the reason": {" ", set.Newest, nil}, "invalid Until": {"r", "never", nil}, "invalid label": {"r", set.Newest, []string{"env!=lab"}}} {
		_, err := ParseAcceptance(Encode(a))
		testcheck.Error(t, err, fleet.Invalid, want)
	}
	a, err := ParseAcceptance(Encode(&Acceptance{"r", set.Newest, []string{"web", "env=lab,test"}}))
	testcheck.NoError(t, err)
	same(t, "covers", fmt.Sprint(a.Covers(map[string]string{"web": "", "env": "test"}), a.Covers(map[string]string{"web": "", "env": "tes"}), a.Covers(map[string]string{"env": "lab"})), "true false false")
	for name, valid := range map[string]bool{"kev": true, "opensuse-leap-15.6": true, "debian-12.1": false, "sles-15": false, "../debian-12": false, "": false} {
		same(t, name, CheckRelease(name) == nil, fmt.Sprint(valid))
	}
}
