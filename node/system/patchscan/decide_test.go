package patchscan

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/lib/pkgversion"
	"fleet/node/spec/definition"
	"fleet/node/spec/patchspec"
)

// offering makes a host with version 1.0 of some packages. Each is followed by its updates;
// "!" marks a security fix.
func offering(packages ...string) *Found {
	f := &Found{Product: "Debian12", Compare: pkgversion.Deb, Plain: "Bugfix", Updates: map[string][]Update{}, Fixes: map[string][]Fix{}}
	for _, line := range packages {
		words := strings.Fields(line)
		p := patchspec.Package{Target: patchspec.Target{Name: words[0], Arch: "all", Version: "1.0"}, Priority: "optional", Held: words[0] == "held"}
		f.Packages = append(f.Packages, p)
		for _, word := range words[1:] {
			version, secure := strings.CutSuffix(word, "!")
			f.Updates[p.ID()] = append(f.Updates[p.ID()], Update{Target: patchspec.Target{Name: p.Name, Arch: p.Arch, Version: version}})
			if secure {
				f.Fixes[p.ID()] = append(f.Fixes[p.ID()], Fix{Name: p.Name, Version: version, Classification: patchspec.SecurityClass, IDs: []string{"CVE-2026-1"}})
			}
		}
	}
	return f
}

func TestDecide(t *testing.T) {
	now := time.Date(2026, 12, 21, 0, 0, 0, 0, time.UTC)
	f := offering("ssl 1.2 1.1!", "tool 2.0", "same", "held 1.1!")
	for _, c := range []struct {
		name, rules string
		days        int // since the versions were seen
		want        string
	}{
		{"Debian's own", "", 0, "held Missing 1.1, ssl Missing 1.1, tool InstalledOther 2.0"},
		{"everything", "ApprovalRules: [{EnableNonSecurity: true}]", 0, "held Missing 1.1, ssl Missing 1.2, tool Missing 2.0"},
		{"by class", "ApprovalRules: [{Classification: Bugfix}]", 0, "held InstalledOther 1.1, ssl Missing 1.2, tool Missing 2.0"},
		{"too early", "ApprovalRules: [{Classification: Security, ApproveAfterDays: 7}]", 6, "held InstalledOther 1.1, ssl InstalledOther 1.1, tool InstalledOther 2.0"},
		{"late enough", "ApprovalRules: [{Classification: Security, ApproveAfterDays: 7}]", 7, "held Missing 1.1, ssl Missing 1.1, tool InstalledOther 2.0"},
		{"by name", "ApprovedPatches: [TOOL, absent]", 0, "absent NotApplicable , held InstalledOther 1.1, ssl InstalledOther 1.1, tool Missing 2.0"},
		{"by CVE", "ApprovedPatches: [CVE-2026-1]", 0, "held Missing 1.1, ssl Missing 1.1, tool InstalledOther 2.0"},
		{"rejected", "ApprovalRules: [{EnableNonSecurity: true}]\nRejectedPatches: ['ssl-1.2', tool]", 0, "held Missing 1.1, ssl Missing 1.1, tool InstalledOther 2.0"},
		{"blocked", "RejectedPatches: ['same*']\nRejectedPatchesAction: BLOCK", 0,
			"held InstalledOther 1.1, same InstalledRejected , ssl InstalledOther 1.1, tool InstalledOther 2.0"},
		{"until", "ApprovalRules: [{Classification: Security, ApproveUntilDate: 2026-12-10}]", 15, "held Missing 1.1, ssl Missing 1.1, tool InstalledOther 2.0"},
		{"another product", "ApprovalRules: [{Product: Debian11, EnableNonSecurity: true}]", 0, "held InstalledOther 1.1, ssl InstalledOther 1.1, tool InstalledOther 2.0"},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, b, err := definition.DefaultBaseline("DEBIAN")
			if c.rules != "" {
				b, err = definition.ParseBaseline([]byte("OperatingSystem: Debian\n" + c.rules))
			}
			if err != nil {
				t.Fatal(err)
			}
			seen, r := FirstSeen{}, new(patchspec.Report)
			f.Decide(r, b, nil, seen, now.AddDate(0, 0, -c.days))
			if len(seen) != 4 {
				t.Errorf("seen: %v", seen)
			}
			f.Decide(r, b, nil, seen, now)
			var got []string
			for _, p := range r.Patches {
				name := p.Target().Name
				got = append(got, fmt.Sprintf("%s %s %s", name, p.State, p.Offered))
			}
			slices.Sort(got)
			if text := strings.Join(got, ", "); text != c.want {
				t.Errorf("got  %s\nwant %s", text, c.want)
			}
		})
	}
}

// An override list limits what is installed, not what is reported as missing. A partly
// installed package gets the version that repairs it.
func TestWanted(t *testing.T) {
	_, b, err := definition.DefaultBaseline("DEBIAN")
	if err != nil {
		t.Fatal(err)
	}
	f := offering("half 2!", "ssl 2!", "tool 2")
	f.Packages[0].Broken = patchspec.CutOff
	for only, want := range map[string]string{
		"":       "half.all Failed true, ssl.all Missing true, tool.all InstalledOther false",
		"tool":   "half.all Failed false, ssl.all Missing false, tool.all Missing true",
		"absent": "half.all Failed false, ssl.all Missing false, tool.all InstalledOther false",
	} {
		r := new(patchspec.Report)
		f.Decide(r, b, strings.Fields(only), FirstSeen{}, time.Now())
		var got []string
		for _, p := range r.Patches {
			got = append(got, fmt.Sprint(p.Name, " ", p.State, " ", p.Wanted))
		}
		if text := strings.Join(got, ", "); text != want {
			t.Errorf("only %q:\ngot  %s\nwant %s", only, text, want)
		}
	}
}
