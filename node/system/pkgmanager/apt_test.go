package pkgmanager

import (
	"fmt"
	"testing"

	"fleet/node/lib/pkgversion"
	"fleet/node/spec/patchspec"
	"fleet/node/system/patchscan"
)

func FuzzApt(f *testing.F) {
	f.Add("ii \tbash\tamd64\t5.2\tshells\trequired\nrc \tgone\tall\t1\t\t\n")
	f.Add("ssl:\n  Candidate: 2\n  Version table:\n     2 500\n        500 copy:/m s/main amd64 Packages\n *** 1 100\n")
	f.Add("Inst a [1] (2 Test:s [all]) []\nRemv b:i386 [1]\nInst c\n")
	f.Add("MetaKey: Packages\nDescription: copy:/m ./ Packages\nFilename: /l/_m_._Packages\nSuite: s-security\n")
	f.Fuzz(func(t *testing.T, text string) {
		packages, _ := parseDpkg(text)
		steps, _ := parseSimulation(text, "amd64", packages)
		for _, s := range steps {
			if s.From == s.To {
				t.Errorf("a step without a change: %+v", s)
			}
		}
		lists := map[string]*aptList{}
		for _, l := range parseLists(text, "bookworm") {
			lists[l.description] = l
		}
		host := &patchscan.Found{
			Compare:  pkgversion.Deb,
			Packages: []patchspec.Package{{Target: patchspec.Target{Name: "ssl", Arch: "all", Version: "1.0"}}},
			Updates:  map[string][]patchscan.Update{},
			Fixes:    map[string][]patchscan.Fix{},
		}
		for _, p := range parsePolicy(text) {
			p.addUpdatesAndFixes(host, &host.Packages[0], lists)
		}
		for _, u := range host.Updates["ssl.all"] {
			if host.Compare(u.Version, "1.0") <= 0 {
				t.Errorf("%q is no update", u.Version)
			}
		}
	})
}

func TestIsReleaseOf(t *testing.T) {
	for _, c := range []struct {
		source, suite, codename string
		want                    bool
	}{
		{"bookworm", "stable", "bookworm", true},
		{"stable-security", "stable-security", "bookworm-security", true},
		{"noble-security", "noble-security", "noble", true},
		{"buster/updates", "oldstable", "buster", true},
		{"any", "", "", true},

		{"bookworm", "unstable", "sid", false},
		{"bookworm-security", "stable", "bookworm", false},
		{"noble", "noble-proposed", "noble", false},
	} {
		same(t, fmt.Sprint(c), isReleaseOf(map[string]string{"Suite": c.suite, "Codename": c.codename}, c.source), c.want)
	}
}

// Without the prefix, a scan cannot check the suite's date and expiry.
func TestListPrefixWithEscapes(t *testing.T) {
	const target = `MetaKey: my_tools~2/binary-amd64/Packages
Description: http://example.com stable/my_tools~2 amd64 Packages
Filename: /lists/example.com_dists_stable_my%5ftools%7e2_binary-amd64_Packages.lz4
`
	const want = "/lists/example.com_dists_stable_"
	if got := parseLists(target, "bookworm")[0].prefix; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
