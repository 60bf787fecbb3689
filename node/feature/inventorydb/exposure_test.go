package inventorydb

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/advisory"
	"fleet/node/spec/inventoryspec"
	"fleet/raftfsm/state"
)

// advisories is the imported data of a quorumHost.
type advisories struct {
	data     map[advisory.Release]*advisory.Data
	problems map[advisory.Release]string
}

func (a *advisories) get(r advisory.Release) (*advisory.Data, string) {
	if a.data[r] == nil {
		return nil, "no data for " + string(r)
	}
	return a.data[r], a.problems[r]
}

// load imports lines of the form "CVE SOURCE [FIXED]".
func (a *advisories) load(t testing.TB, release advisory.Release, lines ...string) {
	var file bytes.Buffer
	w, err := advisory.NewWriter(&file, release)
	testcheck.NoError(t, err)
	for _, line := range lines {
		words := append(strings.Fields(line), "", "")
		testcheck.NoError(t, w.Add(&advisory.Record{
			ID: "TEST-" + words[0], CVEs: words[:1], Summary: strings.Repeat("x", 160),
			Affected: []advisory.Affected{{Names: words[1:2], Span: advisory.Span{Fixed: words[2]}}},
		}))
	}
	testcheck.NoError(t, w.Close())
	if a.data == nil {
		a.data, a.problems = map[advisory.Release]*advisory.Data{}, map[advisory.Release]string{}
	}
	a.data[release], err = advisory.Load(&file)
	testcheck.NoError(t, err)
}

// debian describes a host. A package is "NAME SOURCE VERSION".
type debian struct {
	release, kernel string
	packages        []string
	replaced        []inventoryspec.Replaced
	container, old  bool
}

func (h *quorumHost) debian(t testing.TB, f *DB, name string, d debian) {
	t.Helper()
	var rows []inventoryspec.Application
	for _, p := range d.packages {
		words := strings.Fields(p)
		rows = append(rows, inventoryspec.Application{Name: words[0], Source: words[1], FullVersion: words[2], Manager: "dpkg"})
		if !d.old {
			rows[len(rows)-1].SourceVersion = words[2]
		}
	}
	contents := map[string]inventoryspec.Content{
		"AWS:Application":                 inventoryspec.Rows(rows),
		"AWS:InstanceInformation":         inventoryspec.Rows([]inventoryspec.Instance{{PlatformId: "debian", PlatformVersion: d.release}}),
		"AWS:InstanceDetailedInformation": inventoryspec.Rows([]inventoryspec.System{{Virtualization: map[bool]string{true: "lxc", false: "kvm"}[d.container]}}),
		"Fleet:Kernel":                    inventoryspec.Rows([]inventoryspec.Kernel{{Release: d.kernel, Running: "1"}}),
	}
	if !d.old {
		contents[inventoryspec.RepositoryType], contents[inventoryspec.ReplacedType] = inventoryspec.Rows([]inventoryspec.Repository{}), inventoryspec.Rows(d.replaced)
	}
	if _, known := h.keys[name]; !known {
		h.enrol(t, name, map[string]string{"role": strings.TrimRight(name, "0123456789")})
	}
	list, packed := h.report(t, name, contents)
	testcheck.NoError(t, f.Take(t.Context(), list, packed))
}

func (h *quorumHost) exposure(t testing.TB, f *DB, req fleet.DescribeExposureRequest) *fleet.DescribeExposureResult {
	t.Helper()
	r, err := f.Exposure(t.Context(), h.question("", ""), &req)
	testcheck.NoError(t, err)
	return r
}

func (h *quorumHost) wantExposure(t *testing.T, f *DB, req fleet.DescribeExposureRequest, want string) {
	t.Helper()
	r, parts := h.exposure(t, f, req), []string{}
	for _, v := range r.Vulnerabilities {
		parts = append(parts, fmt.Sprint(v.CVE, " ", v.ByStatus, strings.Repeat(" accepted", v.Accepted)))
	}
	for _, host := range r.ByHost {
		parts = append(parts, fmt.Sprint(host.Name, " ", host.ByStatus, host.Exploited))
	}
	for _, u := range r.Unknown {
		parts = append(parts, "?"+u.Name)
	}
	if got := strings.ReplaceAll(strings.Join(parts, "; "), "map", ""); got != want {
		t.Errorf("%+v:\ngot  %s\nwant %s", req, got, want)
	}
}

const (
	sshCVE, kernelCVE, openCVE = "CVE-2026-0001", "CVE-2026-0002", "CVE-2026-0003"

	oldKernel, newKernel = "linux-image-6.1.0-9-amd64 linux 6.1.9-1", "linux-image-6.1.0-10-amd64 linux 6.1.10-1"
	cveRows              = "SELECT node, CVE, Status, Running FROM cve ORDER BY 1, 2"
)

func exposedFleet(t *testing.T) (*quorumHost, *DB) {
	h := newQuorumHost(t)
	h.advisories.load(t, "debian-12", sshCVE+" openssh 2", kernelCVE+" linux 6.1.10-1", openCVE+" tar")
	h.advisories.load(t, advisory.KEV, kernelCVE)
	f, _ := h.start(t)
	return h, f
}

func TestPatchingClearsFindings(t *testing.T) {
	h, f := exposedFleet(t)
	host := debian{release: "12.9", kernel: "6.1.0-9-amd64", packages: []string{"sshd openssh 1", oldKernel, "linux-libc-dev linux 6.1.9-1"}}
	h.debian(t, f, "web1", host)
	h.want(t, f, cveRows, "", "web1 "+sshCVE+" fix available <nil>; web1 "+kernelCVE+" fix available kernel")
	h.wantExposure(t, f, fleet.DescribeExposureRequest{}, kernelCVE+" [fix available:1]; "+sshCVE+" [fix available:1]")

	h.now = h.now.Add(24 * time.Hour)
	host.replaced = []inventoryspec.Replaced{{Name: "sshd", FullVersion: "0.9", Source: "openssh", SourceVersion: "0.9", Programs: "ssh.service"}}
	h.debian(t, f, "web1", host)
	h.want(t, f, "SELECT Version, Status FROM cve WHERE Package = 'sshd'", "", "1 fix available")

	host.packages = []string{"sshd openssh 2", oldKernel, newKernel}
	h.debian(t, f, "web1", host)
	h.want(t, f, cveRows, "", "web1 "+sshCVE+" still running ssh.service; web1 "+kernelCVE+" still running kernel")

	host.kernel, host.replaced = "6.1.0-10-amd64", nil
	h.debian(t, f, "web1", host)
	h.want(t, f, cveRows, "", "")
	h.want(t, f, "SELECT count(*) FROM cve WHERE Status = 'fix available'", "2026-12-20", "2")
}

func TestUnknownExposure(t *testing.T) {
	h, f := exposedFleet(t)
	clean := debian{release: "12.9", kernel: "6.1.0-10-amd64", packages: []string{"sshd openssh 2", newKernel}}
	for name, change := range map[string]func(*debian){
		"clean": func(*debian) {}, "offline": func(*debian) {},
		"container": func(d *debian) { d.container, d.kernel = true, "5.0" },
		"custom":    func(d *debian) { d.kernel = "5.0" },
		"foreign":   func(d *debian) { d.kernel, d.packages = "7-x", []string{"linux-image-7-x linux-x 7"} },
		"empty":     func(d *debian) { d.container, d.packages = true, nil },
		"old":       func(d *debian) { d.old, d.packages = true, []string{"sshd openssh 1"} },
		"other":     func(d *debian) { d.release = "13.1" },
		"testing":   func(d *debian) { d.release = "" },
		"replaced": func(d *debian) {
			d.replaced = []inventoryspec.Replaced{{Name: "sshd", Source: "openssh", Programs: "sshd"}}
		},
		"unlisted": func(d *debian) { d.replaced = []inventoryspec.Replaced{{Name: "own", Source: "own", Programs: "own"}} },
	} {
		d := clean
		change(&d)
		h.debian(t, f, name, d)
	}
	h.off["offline"] = true
	h.enrol(t, "new", nil)
	const most = " ?custom ?empty ?foreign ?new ?offline ?old ?other ?replaced ?testing"
	const all = " ?clean ?container" + most + " ?unlisted"
	h.want(t, f, cveRows, "", most)
	h.want(t, f, "SELECT count(*) FROM node WHERE EXISTS (SELECT 1 FROM \"CVE\")", "", "0"+most)
	h.want(t, f, "WITH cve AS (SELECT 1) SELECT * FROM cve", "", "1")
	h.wantExposure(t, f, fleet.DescribeExposureRequest{CVE: sshCVE}, sshCVE+" []; ?empty; ?new; ?offline; ?old; ?other; ?replaced; ?testing")
	h.wantExposure(t, f, fleet.DescribeExposureRequest{CVE: kernelCVE}, kernelCVE+" []; ?container; ?custom; ?empty; ?foreign; ?new; ?offline; ?old; ?other; ?testing")
	h.wantExposure(t, f, fleet.DescribeExposureRequest{CVE: "CVE-2026-9999"}, "CVE-2026-9999 []"+strings.ReplaceAll(all, " ", "; "))

	h.want(t, f, "SELECT node FROM cve WHERE CVE IN ('"+sshCVE+"', 'CVE-2026-9999')", "", all)
	h.want(t, f, "SELECT node FROM cve WHERE CVE = 'cve-2026-0001' AND CVE NOT IN ('CVE-2026-9999')", "", most)

	h.debian(t, f, "replaced", debian{release: "12", container: true, packages: clean.packages, replaced: []inventoryspec.Replaced{{Name: "half"}}})
	h.want(t, f, cveRows, "", most)

	delete(h.advisories.data, advisory.KEV)
	h.want(t, f, "SELECT node FROM cve WHERE Exploited", "", all)
	h.want(t, f, "SELECT node FROM cve", "", most)
	h.advisories.problems["debian-12"] = "too old"
	h.debian(t, f, "clean", debian{release: "12", container: true, packages: []string{"sshd openssh 1"}})
	h.want(t, f, "SELECT node FROM cve", "", "clean"+all)
}

func (h *quorumHost) accept(cve string, a advisory.Acceptance) {
	tx, content := h.store.Write(), advisory.Encode(&a)
	tx.PutDefinedContent(content)
	tx.PutDefineRequest(&state.DefineRequest{Index: 1})
	tx.PutDefinition(&fleet.Definition{Type: fleet.RiskAcceptanceType, Name: cve, Versions: []fleet.DefinitionVersion{{N: 1, Index: 1, Content: fleet.Sum(content)}}})
	tx.Commit()
}

func TestAcceptedRisksAndScopes(t *testing.T) {
	h, f := exposedFleet(t)
	host := debian{release: "12", kernel: "6.1.0-9-amd64", packages: []string{"tar tar 1", oldKernel}}
	h.debian(t, f, "web1", host)
	host.packages = append(host.packages, "hidden openssh 1", "hidden2 openssh 1")
	h.debian(t, f, "db1", host)
	h.accept(kernelCVE, advisory.Acceptance{Reason: "r", Until: "2026-12-20T12:30:00Z", Labels: []string{"role=web,app"}})
	h.accept(openCVE, advisory.Acceptance{Reason: "r", Until: "2027-01-01T00:00:00Z"})
	const open = "SELECT DISTINCT node, CVE FROM cve WHERE AcceptedUntil IS NULL ORDER BY 1, 2"
	h.want(t, f, open, "", "db1 "+sshCVE+"; db1 "+kernelCVE)
	h.wantExposure(t, f, fleet.DescribeExposureRequest{}, kernelCVE+" [fix available:1] accepted; "+sshCVE+" [fix available:1]; "+openCVE+" [] accepted accepted")
	h.wantExposure(t, f, fleet.DescribeExposureRequest{ByHost: true}, "web1 [] []; db1 [fix available:2] ["+kernelCVE+"]")
	h.wantExposure(t, f, fleet.DescribeExposureRequest{Exploited: true, Only: []fleet.NodeID{fleet.NodeIDOf(h.keys["db1"].Public())}}, kernelCVE+" [fix available:1]")

	h.now, h.scope = h.now.Add(time.Hour), h.scopeOf("web")
	h.want(t, f, open, "", "web1 "+kernelCVE)
	h.want(t, f, "SELECT count(*) FROM cve WHERE CASE WHEN Package = 'hidden' THEN json('invalid') END", "", "0")
	h.wantExposure(t, f, fleet.DescribeExposureRequest{CVE: sshCVE}, sshCVE+" []")
	_, err := h.ask(f, `SELECT * FROM "cve packages"`, "")
	testcheck.Error(t, err, fleet.Invalid, "no such table")
}

// Above fewHosts, the packages are read in another way.
func TestExposureOfManyHosts(t *testing.T) {
	h, f := exposedFleet(t)
	for i := range fewHosts + 30 {
		h.debian(t, f, fmt.Sprint("web", i), debian{release: "12", container: true, packages: []string{fmt.Sprint("sshd openssh ", 1+i%2)}})
	}
	h.debian(t, f, "web0", debian{release: "12", container: true, packages: []string{"a a 1"}})
	h.wantExposure(t, f, fleet.DescribeExposureRequest{}, sshCVE+" [fix available:64]")
	h.want(t, f, "SELECT count(*), max(node = 'web128'), max(node = 'web129') FROM cve", "", "64 1 0")
}

func TestReleasedColumnsKeepTheirPositions(t *testing.T) {
	h, f := exposedFleet(t)
	r, err := h.ask(f, "SELECT * FROM application", "")
	testcheck.NoError(t, err)
	if want := []string{"Manager", "node_id", "labels", "SourceVersion"}; !slices.Equal(r.Columns[13:17], want) {
		t.Errorf("columns %q", r.Columns)
	}
}

func TestUnknownHardening(t *testing.T) {
	h, f := exposedFleet(t)
	for name, scans := range map[string][]inventoryspec.ScapSummary{
		"both": {{Profile: "cis"}, {Profile: "stig", Unknown: "crashed"}}, "never": {}, "stale": {{Profile: "cis", Stale: "old"}}, "stig": {{Profile: "stig"}},
	} {
		h.enrol(t, name, nil)
		list, packed := h.report(t, name, map[string]inventoryspec.Content{
			inventoryspec.ScapSummaryType: inventoryspec.Rows(scans), inventoryspec.ScapResultType: inventoryspec.Rows([]inventoryspec.ScapResult{{Profile: "stig", Rule: name, Result: "pass"}}),
		})
		testcheck.NoError(t, f.Take(t.Context(), list, packed))
	}
	h.debian(t, f, "old", debian{old: true})
	for condition, want := range map[string]string{
		"1":                          " ?both ?never ?old ?stale",
		"Profile = 'CIS'":            " ?never ?old ?stale ?stig",
		"Profile IN ('cis', 'stig')": " ?both ?never ?old ?stale ?stig",
		"Rule = 'stig'":              " ?both ?never ?old ?stale",
		"Result = 'failed'":          " ?both ?never ?old ?stale ?stig",
		"Rule = 'misspelled'":        " ?both ?never ?old ?stale ?stig",
		"Profile = 'misspelled'":     " ?both ?never ?old ?stale ?stig",
	} {
		h.want(t, f, "SELECT node FROM scap_result WHERE Result = 'fail' AND "+condition, "", want)
	}
}

// BenchmarkExposure has 10,000 hosts with 1,500 packages in five versions each. Every host has
// 300 affected packages with 15 CVEs each, and a kernel with 2,000.
func BenchmarkExposure(b *testing.B) {
	const hosts, packages, versions = 10_000, 1500, 5
	h := newQuorumHost(b)
	h.budget = 1 << 40
	f, _ := h.start(b)
	var lines []string
	for i := range 40_000 {
		line := fmt.Sprintf("source%d 0.%d-1", i%packages, i) // fixed long ago
		if i < 300*15 {
			line = fmt.Sprintf("source%d 2.%d-1", i%300, i)
		} else if i < 300*15+2000 {
			line = fmt.Sprintf("linux 6.1.%d-1", 100+i%50)
		}
		lines = append(lines, fmt.Sprintf("CVE-2026-%d %s", 10_000+i, line))
	}
	h.advisories.load(b, "debian-12", lines...)
	h.advisories.load(b, advisory.KEV, "CVE-2026-10001", "CVE-2026-15000")
	for i := range hosts {
		d := debian{release: "12", kernel: fmt.Sprintf("6.1.0-%d-amd64", i%versions)}
		for p := 0; i < versions && p < packages; p++ {
			d.packages = append(d.packages, fmt.Sprintf("package%d source%[1]d 1.%d-1", p, (i+p)%versions))
		}
		if i < versions {
			d.packages[packages-1] = fmt.Sprintf("linux-image-%s linux 6.1.%d-1", d.kernel, i)
		}
		h.debian(b, f, fmt.Sprint("web", i), d)
	}
	testcheck.NoError(b, f.withOpenIndex(b.Context(), func() error { // much faster than 10,000 full reports
		return f.index.db.Exec(fmt.Sprintf(`DROP INDEX has_application_row; CREATE TEMP TABLE first AS SELECT * FROM has_application;
CREATE INDEX temp.first_host ON first("host id", "row id");
INSERT INTO has_application SELECT id, "row id", "from day", NULL, 1 FROM host CROSS JOIN first ON "host id" = (id - 1) %% %d + 1 WHERE id > %[1]d;
CREATE INDEX has_application_row ON has_application("row id", "end day")`, versions))
	}))
	for name, req := range map[string]fleet.DescribeExposureRequest{"show": {CVE: "CVE-2026-10001"}, "show kernel": {CVE: "CVE-2026-15000"}, "ls": {}, "by host": {ByHost: true}} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				r := h.exposure(b, f, req)
				if _, err := json.Marshal(r); err != nil || len(r.Unknown) > 0 || len(r.ByHost) != hosts && r.Vulnerabilities[0].Hosts != hosts {
					b.Fatalf("%d unknown, error %v", len(r.Unknown), err)
				}
			}
		})
	}
	for name, where := range map[string]string{"SQL, one CVE": "CVE = 'CVE-2026-10001'", "SQL, exploited": "Exploited", "SQL, one host": "node = 'web7'", "SQL, package and label": "Package = 'package7' AND labels->>'role' = 'web'"} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				_, err := h.ask(f, "SELECT count(*) FROM cve WHERE "+where, "")
				testcheck.NoError(b, err)
			}
		})
	}
}
