package patch

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/definition"
)

// recorded is what a package manager printed, as it was kept in testdata.
func recorded(t *testing.T, name string) string {
	t.Helper()
	b, err := os.ReadFile("testdata/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func TestParseApt(t *testing.T) {
	packages := parseDpkg("ii \tbash\tamd64\t5.2\tshells\trequired\nhi \theld\tall\t1\tmisc\toptional\nrc \tgone\tall\t1\tmisc\toptional\niF \thalf\tall\t1\tmisc\toptional\n")
	if len(packages) != 3 || !packages[1].held || packages[2].broken == "" || packages[0].broken != "" {
		t.Errorf("packages: %+v", packages)
	}
	secure := parseSources(recorded(t, "apt-policy-sources"))
	got := ""
	for _, p := range parsePolicy(recorded(t, "apt-policy"), secure) {
		for _, u := range p.updates {
			got += fmt.Sprintln(p.name, u.version, u.classification, u.repository)
		}
	}
	want := `openssl 3.0.22-1~deb12u2 Security bookworm-security/main
openssl 3.0.20-1~deb12u2 Bugfix bookworm/main
fixed-before 2.1 Security bookworm-updates/main
fixed-before 2.0 Security bookworm-security/main
base-files 12.4+deb12u15 Bugfix bookworm/main
`
	if got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

func TestParseDnf(t *testing.T) {
	updates := parseRepoquery(recorded(t, "dnf-repoquery"), parseAdvisories(recorded(t, "dnf-updateinfo-list"), recorded(t, "dnf-updateinfo-info")))
	ssl := updates["ssl.noarch"]
	if len(ssl) != 2 || ssl[0].version != "1.2-1" || ssl[0].classification != security || ssl[0].severity != "Important" ||
		strings.Join(ssl[1].ids, " ") != "TEST-2026:001 CVE-2026-1 CVE-2026-2" || ssl[1].released.Format(time.DateOnly) != "2026-12-02" {
		t.Errorf("ssl: %+v", ssl)
	}
	if tool := updates["tool.noarch"]; len(tool) != 1 || tool[0].classification != "Bugfix" {
		t.Errorf("tool: %+v", tool)
	}
}

func TestDecide(t *testing.T) {
	now := time.Date(2026, 12, 21, 0, 0, 0, 0, time.UTC)
	sec := func(v string) update {
		return update{version: v, classification: security, ids: []string{"CVE-2026-1"}}
	}
	f := &found{product: "Debian12", packages: []pkg{
		{name: "ssl", arch: "amd64", version: "1.0", priority: "optional"}, {name: "tool", arch: "all", version: "1.0", priority: "optional"},
		{name: "same", arch: "all", version: "1.0", priority: "optional"}, {name: "held", arch: "all", version: "1.0", priority: "optional", held: true},
	}, updates: map[string][]update{
		"ssl.amd64": {{version: "1.2", classification: "Bugfix"}, sec("1.1")}, "tool.all": {{version: "2.0", classification: "Bugfix"}}, "held.all": {sec("1.1")},
	}}
	for _, c := range []struct {
		name, rules string
		days        int // since the versions were seen
		want        string
	}{
		{"Debian's own", "", 0, "held Missing 1.1, ssl Missing 1.1, tool InstalledOther 2.0"},
		{"everything", "ApprovalRules: [{EnableNonSecurity: true}]", 0, "held Missing 1.1, ssl Missing 1.2, tool Missing 2.0"},
		{"by class", "ApprovalRules: [{Classification: Bugfix}]", 0, "held InstalledOther 1.1, ssl Missing 1.2, tool Missing 2.0"},
		{"too early", "ApprovalRules: [{Classification: Security, ApproveAfterDays: 7}]", 6, "held InstalledOther 1.1, ssl InstalledOther 1.2, tool InstalledOther 2.0"},
		{"late enough", "ApprovalRules: [{Classification: Security, ApproveAfterDays: 7}]", 7, "held Missing 1.1, ssl Missing 1.1, tool InstalledOther 2.0"},
		{"by name", "ApprovedPatches: [TOOL, absent]", 0, "absent NotApplicable , held InstalledOther 1.1, ssl InstalledOther 1.2, tool Missing 2.0"},
		{"by CVE", "ApprovedPatches: [CVE-2026-1]", 0, "held Missing 1.1, ssl Missing 1.1, tool InstalledOther 2.0"},
		{"rejected", "ApprovalRules: [{EnableNonSecurity: true}]\nRejectedPatches: ['ssl-1.2', tool]", 0, "held Missing 1.1, ssl Missing 1.1, tool InstalledOther 2.0"},
		{"blocked", "RejectedPatches: ['same*']\nRejectedPatchesAction: BLOCK", 0,
			"held InstalledOther 1.1, same InstalledRejected , ssl InstalledOther 1.2, tool InstalledOther 2.0"},
		{"until", "ApprovalRules: [{Classification: Security, ApproveUntilDate: 2026-12-10}]", 15, "held Missing 1.1, ssl Missing 1.1, tool InstalledOther 2.0"},
		{"another product", "ApprovalRules: [{Product: Debian11, EnableNonSecurity: true}]", 0, "held InstalledOther 1.1, ssl InstalledOther 1.2, tool InstalledOther 2.0"},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, b, err := definition.DefaultBaseline("DEBIAN")
			if c.rules != "" {
				b, err = definition.ParseBaseline([]byte("OperatingSystem: Debian\n" + c.rules))
			}
			if err != nil {
				t.Fatal(err)
			}
			seen := times{}
			f.decide(b, nil, seen, now.AddDate(0, 0, -c.days))
			if len(seen) != 4 {
				t.Errorf("seen: %v", seen)
			}
			patches, _ := f.decide(b, nil, seen, now)
			r := &Report{Patches: patches}
			var got []string
			for _, p := range r.Patches {
				name, _, _ := p.spec()
				got = append(got, fmt.Sprintf("%s %s %s", name, p.State, p.Offered))
			}
			slices.Sort(got)
			if text := strings.Join(got, ", "); text != c.want {
				t.Errorf("got  %s\nwant %s", text, c.want)
			}
		})
	}
}

// A list narrows what is installed, not what is missing; and a package that is installed
// in part gets the version that mends it.
func TestWanted(t *testing.T) {
	_, b, err := definition.DefaultBaseline("DEBIAN")
	if err != nil {
		t.Fatal(err)
	}
	fix := []update{{version: "2", classification: security}}
	f := &found{product: "Debian12", packages: []pkg{
		{name: "half", arch: "all", version: "1", priority: "optional", broken: cutOff},
		{name: "ssl", arch: "all", version: "1", priority: "optional"}, {name: "tool", arch: "all", version: "1", priority: "optional"},
	}, updates: map[string][]update{"half.all": fix, "ssl.all": fix, "tool.all": {{version: "2", classification: "Bugfix"}}}}
	for only, want := range map[string]string{
		"":       "half.all Failed true, ssl.all Missing true, tool.all InstalledOther false",
		"tool":   "half.all Failed false, ssl.all Missing false, tool.all Missing true",
		"absent": "half.all Failed false, ssl.all Missing false, tool.all InstalledOther false",
	} {
		patches, _ := f.decide(b, strings.Fields(only), times{}, time.Now())
		var got []string
		for _, p := range patches {
			got = append(got, fmt.Sprint(p.Name, " ", p.State, " ", p.wanted))
		}
		if text := strings.Join(got, ", "); text != want {
			t.Errorf("only %q:\ngot  %s\nwant %s", only, text, want)
		}
	}
}
