package advisory

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
)

// osv returns a record. fields is empty or ends with a comma.
func osv(id, fields string, affected ...string) string {
	return fmt.Sprintf(`{"id":%q,"modified":"2026-01-02T00:00:00Z",%s"affected":[%s]}`, id, fields, strings.Join(affected, ","))
}

// entry returns an affected package. events has the form "introduced=0 fixed=1.2".
func entry(ecosystem, name, events string, fields ...string) string {
	var list []string
	for event := range strings.FieldsSeq(events) {
		kind, version, _ := strings.Cut(event, "=")
		list = append(list, fmt.Sprintf("{%q:%q}", kind, version))
	}
	return fmt.Sprintf(`{%s"package":{"ecosystem":%q,"name":%q},"ranges":[{"type":"ECOSYSTEM","events":[%s]}]}`, strings.Join(fields, ""), ecosystem, name, strings.Join(list, ","))
}

func reduced(t testing.TB, release Release, records ...string) []byte {
	t.Helper()
	var b bytes.Buffer
	w, err := NewWriter(&b, release)
	testcheck.NoError(t, err)
	testcheck.NoError(t, ReadJSON(strings.NewReader(strings.Join(records, "\n")), false, func(r Release, record *Record) error {
		if r != release {
			return nil
		}
		return w.Add(record)
	}))
	testcheck.NoError(t, w.Close())
	return b.Bytes()
}

func load(t *testing.T, release Release, records ...string) *Data {
	t.Helper()
	d, err := Load(bytes.NewReader(reduced(t, release, records...)))
	testcheck.NoError(t, err)
	return d
}

func compress(plain []byte) io.Reader {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	w.Write(plain)
	w.Close()
	return &b
}

func same(t *testing.T, what, got any, want string) {
	t.Helper()
	if strings.TrimSpace(fmt.Sprint(got)) != want {
		t.Errorf("%v:\ngot  %v\nwant %s", what, got, want)
	}
}

func TestEcosystems(t *testing.T) {
	for ecosystem, want := range map[string]string{
		"Debian:12": "debian-12", "AlmaLinux:9": "almalinux-9", "Rocky Linux:8": "rocky-8", "openSUSE:Leap 15.6": "opensuse-leap-15.6",
		"Debian": "", "openSUSE:Leap Micro 5.5": "", "Red Hat:openshift:4.14::el9": "", "Ubuntu:Pro:FIPS:20.04:LTS": "", "PyPI": "",
		"Ubuntu:22.04:LTS": "ubuntu-22.04", "Ubuntu:25.10": "ubuntu-25.10", "Ubuntu:Pro:18.04:LTS": "ubuntu-18.04 subscription",
		"Red Hat:enterprise_linux:8::crb": "rhel-8", "Red Hat:enterprise_linux:10.0": "rhel-10",
		"Red Hat:rhel_e4s:8.8::baseos": "rhel-8 eus-8.8", "Red Hat:rhel_els:7": "rhel-7 subscription",
		"SUSE:Linux Enterprise Server 12":                          "sles-12.0",
		"SUSE:Linux Enterprise Server 15 SP4-LTSS":                 "sles-15.4 subscription",
		"SUSE:Linux Enterprise Server for SAP Applications 15 SP4": "sles-15.4 sap",
		"SUSE:Linux Enterprise Module for Basesystem 15 SP6":       "sles-15.6",
		"SUSE:Linux Enterprise Module for Python 3 15 SP6":         "sles-15.6",
		"SUSE:Linux Enterprise High Availability Extension 15 SP6": "sles-15.6",
		"SUSE:Linux Enterprise Micro 5.5":                          "",
	} {
		release, channel := parseEcosystem(ecosystem, "tool")
		same(t, ecosystem, string(release)+" "+channel, want)
	}
}

func TestHostRelease(t *testing.T) {
	for _, c := range [][5]string{
		{"debian", "", "sid", "", "[]"},
		{"centos", "8", "baseos", "", "[]"},
		{"ubuntu", "22.04", "jammy-security", "", "ubuntu-22.04[]"},
		{"ubuntu", "22.04", "jammy-apps-security", "", "ubuntu-22.04[subscription]"},
		{"ubuntu", "22.04", "jammy", "ubuntu-fips.list", "ubuntu-22.04[fips]"},
		{"rhel", "9.4", "rhel-9-for-x86_64-baseos-eus-rpms", "", "rhel-9[eus-9.4]"},
		{"rhel", "7.9", "rhel-7-server-els-rpms", "", "rhel-7[subscription]"},
		{"sles_sap", "15.4", "SLES15-SP4-LTSS-Updates", "", "sles-15.4[sap subscription]"},
	} {
		same(t, c, fmt.Sprintf("%s%v", ReleaseOf(c[0], c[1]), Channels(c[0], c[1], [][2]string{{c[2], c[3]}})), c[4])
	}
}

func TestRecordFields(t *testing.T) {
	const cvss = `{"score":"CVSS:3.1/AV:N/AC:L/PR:N/UI:N/S:U/C:H/I:H/A:H"}`
	plain, minor := entry("Debian:12", "a", "fixed=1"), entry("Debian:12", "b", "fixed=1", `"ecosystem_specific":{"urgency":"unimportant"},`)
	for _, c := range [][2]string{
		{osv("DEBIAN-CVE-2026-0001", `"related":["CVE-2026-0002"],`, plain), "[CVE-2026-0001]"},
		{osv("DSA-1-1", `"upstream":["CVE-2026-0002","DEBIAN-CVE-2026-0002","CVE-2026-0001","CVE-2026-0002"],"related":["CVE-2026-0003"],`, plain), "[CVE-2026-0001 CVE-2026-0002]"},
		{osv("DSA-1-1", `"aliases":["CVE-2026-0001"],"related":["CVE-2026-0003"],`, plain), "[CVE-2026-0001]"},
		{osv("ALBA-2026:1", `"related":["CVE-2026-0003"],`, plain), "[CVE-2026-0003]"},
		{osv("ALSA-2026:1", `"related":["CVE-2026-0003"],"references":[{"type":"REPORT","url":"/CVE-2026-0004"},{"type":"ARTICLE","url":"/CVE-2026-0005"}],`, plain), "[CVE-2026-0003 CVE-2026-0004]"},
		{osv("ALBA-2026:1", "", plain), ""},
		{osv("LSN-0001-1", `"related":["CVE-2026-0003"],`, plain), ""},
		{osv("DSA-1-1", `"severity":[`+cvss+`],`, plain), "[DSA-1-1] critical"},
		{osv("DSA-1-1", `"severity":[`+cvss+`,{"score":"low"}],`, plain), "[DSA-1-1] low"},
		{osv("DSA-1-1", `"severity":[`+cvss+`],"summary":"Important: a",`, plain), "[DSA-1-1] high"},
		{osv("DSA-1-1", `"references":[{"url":"/classification/#moderate"}],`, plain), "[DSA-1-1] medium"},
		{osv("DSA-1-1", `"severity":[`+cvss+`],`, minor), "[DSA-1-1] negligible"},
		{osv("DSA-1-1", `"severity":[`+cvss+`],`, minor, plain, minor), "[DSA-1-1] critical"},
		{`{"dateReleased":"2026-01-02","vulnerabilities":[{"cveID":"CVE-2026-0001"}]}`, "[CVE-2026-0001]"},
	} {
		got := ""
		testcheck.NoError(t, ReadJSON(strings.NewReader(c[0]), false, func(_ Release, r *Record) error {
			got += fmt.Sprint(r.CVEs, " ", r.Severity)
			return nil
		}))
		same(t, c[0], got, c[1])
	}
}

// Callers skip a file after ErrNoAdvisories, so damaged advisories must give another error.
func TestInvalidJSON(t *testing.T) {
	good := osv("DSA-1-1", "", entry("Debian:12", "a", "fixed=1"))
	for input, skipped := range map[string]bool{
		`{"name":"other"}`: true, `[1]`: true, `{"id":7}`: true,
		good + `{"name":"other"}` + good: false, "[" + good + ",1]": false, "[" + good: false, "[" + good + "]]": false, good + good[:40]: false,
		strings.Replace(good, "2026-01-02T", "", 1):                                           false,
		`{"dateReleased":"2026-01-02","vulnerabilities":[{"cveID":"CVE-2026-0001"},{"x":1}]}`: false,
	} {
		err := ReadJSON(strings.NewReader(input), input[0] == '[', func(Release, *Record) error { return nil })
		if err == nil || errors.Is(err, ErrNoAdvisories) != skipped {
			t.Errorf("%s: %v", input, err)
		}
	}
}

var sample = []string{
	osv("USN-1-1", `"published":"2026-01-01T00:00:00Z","summary":"Low: a:1 update","upstream":["CVE-2026-0001","CVE-2026-0002"],`,
		entry("Ubuntu:22.04:LTS", "a", "introduced=1 fixed=2"), entry("Ubuntu:22.04:LTS", "b", "introduced=1 fixed=2"),
		entry("Ubuntu:22.04:LTS", "c", "last_affected=3", `"database_specific":{"cves_map":{"cves":[{"id":"CVE-2026-0002"}]}},`),
		entry("Ubuntu:Pro:22.04:LTS", "d", "fixed=4"), entry("Ubuntu:22.04:LTS", "e", "fixed=?")),
	osv("USN-2-1", `"withdrawn":"2026-01-02T00:00:00Z",`, entry("Ubuntu:22.04:LTS", "a", "fixed=9")),
}

// Voters and bundles keep these files, so version 1 must keep loading.
func TestFileFormat(t *testing.T) {
	file := reduced(t, "ubuntu-22.04", sample...)
	zip, err := gzip.NewReader(bytes.NewReader(file))
	testcheck.NoError(t, err)
	plain, err := io.ReadAll(zip)
	testcheck.NoError(t, err)
	testcheck.Golden(t, fmt.Sprintf("version%d.jsonl", fileVersion), plain)

	plain, err = os.ReadFile("testdata/version1.jsonl")
	testcheck.NoError(t, err)
	d, err := Load(compress(plain))
	testcheck.NoError(t, err)
	for p, want := range map[string]string{
		"a 0.9": "", "b 1": "1 fix available 2 USN-1-1, 2 fix available 2 USN-1-1", "a 2": "", "c 3": "2 no fix yet USN-1-1", "c 4": "",
		"d 1": "1 needs subscription 4 USN-1-1, 2 needs subscription 4 USN-1-1", "e 1": "1 unknown USN-1-1, 2 unknown USN-1-1",
	} {
		same(t, p, match(d, p), want)
	}
	for n := range file {
		if _, err := Load(bytes.NewReader(file[:n])); err == nil {
			t.Errorf("the first %d of %d bytes load", n, len(file))
		}
	}
	_, err = Load(compress([]byte(`{"Version":2,"Release":"debian-12"}`)))
	same(t, "version 2", err, "the advisory file is damaged, or from a newer release of fleet (version 2)")
}

func FuzzReadJSON(f *testing.F) {
	f.Add(sample[0]+sample[1], false)
	f.Add("["+sample[0]+"]", true)
	f.Fuzz(func(t *testing.T, input string, isArray bool) {
		ReadJSON(strings.NewReader(input), isArray, func(release Release, r *Record) error {
			if !release.Valid() || len(r.CVEs) == 0 || CheckID(r.CVEs[0]) != nil {
				t.Errorf("invalid record for %q: %+v", release, r)
			}
			return nil
		})
	})
}

func FuzzLoad(f *testing.F) {
	plain, err := os.ReadFile("testdata/version1.jsonl")
	testcheck.NoError(f, err)
	f.Add(plain, "1")
	f.Fuzz(func(t *testing.T, plain []byte, version string) {
		if d, err := Load(compress(plain)); err == nil {
			for _, fix := range d.Fixes(anyID, 1<<30) {
				d.Match(Package{Name: fix.Source, Version: version, Source: fix.Source, SourceVersion: version}, nil, anyID)
			}
		}
	})
}
