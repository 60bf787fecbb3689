package supportend

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/system/pkgmanager/pkgtest"
)

const (
	debianInfo = "version,codename,eol,eol-lts\n10,Buster,2022-01-01\n11,Bullseye,2024-01-01,2025-02-01\n"
	ubuntuInfo = "version,codename,eol,eol-esm\n20.04 LTS,Focal Fossa,2024-12-01,2030-01-01\n"
)

func TestWarnings(t *testing.T) {
	now := time.Date(2025, 1, 1, 0, 0, 0, 0, time.UTC)
	const rhel7 = "ID=rhel VERSION_ID=7.9"

	for _, tt := range []struct {
		name, release, override string
		code, text              string
	}{
		{name: "shipped", release: rhel7, code: "SupportEnded", text: "rhel 7.9 ended on 2024-06-30"},
		{name: "supported", release: "ID=rocky VERSION_ID=9.4"},
		{name: "unlisted", release: "ID=other VERSION_ID=7"},
		{name: "91 days left", release: rhel7 + " SUPPORT_END=2025-04-02"},
		{name: "90 days left", release: rhel7 + ` SUPPORT_END="2025-04-01"`, code: "SupportEnding", text: "2025-04-01"},
		{name: "on the day", release: rhel7 + " SUPPORT_END=2025-01-01", code: "SupportEnded", text: "2025-01-01"},
		{name: "Debian LTS", release: "ID=debian VERSION_ID=11", code: "SupportEnding", text: "2025-02-01"},
		{name: "old distro-info", release: "ID=debian VERSION_ID=10", code: "SupportEnded", text: "2024-06-30"},
		{name: "Ubuntu", release: "ID=ubuntu VERSION_ID=20.04", code: "SupportEnded", text: "2024-12-01"},
		{name: "extended", release: rhel7 + " SUPPORT_END=2024-01-01", override: "rhel 7 2029-05-31 # ELS\r\n"},
		{name: "turned off", release: rhel7, override: "* * none"},
		{name: "byte order mark", release: rhel7, override: "\ufeffrhel 7 none"},
		{name: "UTF-16", release: rhel7, override: "\xff\xfe*\x00 \x00*\x00 \x00n\x00o\x00n\x00e\x00"},
		{name: "quotes", release: rhel7, override: `"rhel" '7.9' "2029-05-31"`},
		{name: "upper case", release: rhel7, override: "RHEL 7 None"},
		{name: "override of others", release: rhel7, override: "rhel 8 none\nol 7 none", code: "SupportEnded"},
		{name: "bad date", release: rhel7, override: "\nrhel 7 soon", code: "SupportUnknown", text: "line 2"},
		{name: "short line", release: rhel7, override: "none", code: "SupportUnknown", text: "line 1"},
	} {
		root := t.TempDir()
		pkgtest.WriteFile(t, filepath.Join(root, "etc/os-release"), strings.ReplaceAll(tt.release, " ", "\n"))
		pkgtest.WriteFile(t, filepath.Join(root, "usr/share/distro-info/debian.csv"), debianInfo)
		pkgtest.WriteFile(t, filepath.Join(root, "usr/share/distro-info/ubuntu.csv"), ubuntuInfo)
		if tt.override != "" {
			pkgtest.WriteFile(t, filepath.Join(root, OverrideFile), tt.override)
		}

		var got fleet.Warning
		if warnings := Warnings(root, now); len(warnings) > 0 {
			got = warnings[0]
		}
		if got.Code != tt.code || !strings.Contains(got.Message, tt.text) {
			t.Errorf("%s: got %+v, want %q with %q", tt.name, got, tt.code, tt.text)
		}
	}
}

// Neither parser may return a date that its input does not contain.
func FuzzDates(f *testing.F) {
	f.Add(shippedTable)
	f.Add(debianInfo)
	f.Fuzz(func(t *testing.T, text string) {
		var dates []time.Time
		if end, found := findInDistroInfo(text, "11", "eol-lts"); found {
			dates = append(dates, end)
		}
		if rows, err := parseTable(text); err == nil {
			for _, r := range rows {
				dates = append(dates, r.end)
			}
		}

		for _, date := range dates {
			if !date.IsZero() && !strings.Contains(text, date.Format(time.DateOnly)) {
				t.Errorf("%v is not in the input", date)
			}
		}
	})
}
