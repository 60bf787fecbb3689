package patchcmd

import (
	"strings"
	"testing"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/operator/patching"
	"fleet/node/spec/patchspec"
)

var testNow = time.Date(2027, 1, 10, 12, 0, 0, 0, time.UTC)

func daysAgo(days int) time.Time { return testNow.AddDate(0, 0, -days) }

// scanned returns a current report with these patches.
func scanned(patches ...patchspec.Patch) *patchspec.Report {
	r := &patchspec.Report{Product: "Debian12", Format: patchspec.ScanFormat, Ended: testNow, Patches: patches, Counts: map[patchspec.State]int{}}
	for _, p := range patches {
		r.Counts[p.State]++
	}
	return r
}

// viewOf returns a view of hosts with these reports, which discards its notes.
func viewOf(reports map[string]*patchspec.Report) *patchView {
	set := patching.NewSet(nil, testNow)
	for name, r := range reports {
		set.Hosts[fleet.NodeID(name)] = &patching.Host{InstanceId: fleet.NodeID(name), Name: name, Report: r}
	}
	return &patchView{Set: set, env: &cmdenv.Env{Err: new(strings.Builder)}, c: cli.NewContext(nil, nil, nil)}
}

func missing(name, severity string, days int) patchspec.Patch {
	return patchspec.Patch{
		Name: name + ".amd64", Version: "1", Offered: "2", State: patchspec.Missing,
		Classification: patchspec.SecurityClass, Severity: severity, Since: daysAgo(days),
	}
}

func troubledFleet() *patchView {
	notApproved := patchspec.Patch{Name: "vim.amd64", Version: "1", Offered: "2", State: patchspec.InstalledOther}
	waiting := missing("sudo", "", 1)
	waiting.State = patchspec.InstalledOther

	serviceDown := scanned()
	serviceDown.Stopped = []string{"shop.service (failed)"}
	serviceDown.StoppedTime, serviceDown.StoppedBy = testNow.Add(-4*time.Hour), "7c1e52aa-0b1d"
	needsReboot := scanned(patchspec.Patch{Name: "linux.amd64", State: patchspec.PendingReboot, InstalledTime: daysAgo(2)})
	needsReboot.Reboot = []string{"kernel 6.1.140"}
	needsRestart := scanned()
	needsRestart.Restart = []string{"a", "b", "c", "d"}
	noSource := scanned()
	noSource.Unknown = "no package source is enabled, or all are empty; configure one and scan again"
	patchedButDrained := scanned(notApproved, waiting)
	patchedButDrained.Drained = "--after failed"
	patchedButDrained.Notes = []string{patchspec.UncoveredNote + "1 pending update; other tools may install the undone versions"}
	patchedButDrained.Snaps = []string{"core20", "lxd"}

	return viewOf(map[string]*patchspec.Report{
		"web1": scanned(missing("openssl", "Critical", 3), missing("curl", "", 1), notApproved),
		"web2": scanned(missing("openssl", "Critical", 9), missing("curl", "", 1)),
		"web3": scanned(missing("curl", "", 1)),
		"app1": serviceDown,
		"app2": needsRestart,
		"db1":  needsReboot,
		"old1": nil,
		"old2": noSource,
		"ok1":  patchedButDrained,
	})
}

// Each host that is not patched has one row, and the findings repeat only what the rows leave out.
func TestStatusByHost(t *testing.T) {
	var out strings.Builder
	troubledFleet().writeOverview(&out)

	const want = `1 of 9 hosts is patched

HOSTS     STATE           WHY                                               SINCE
app1      service down    shop (failed) after run 7c1e52aa                  4 hours
web[1-2]  2 missing       1 critical: openssl                               9 days
web3      1 missing       curl                                              24 hours
db1       reboot needed   kernel 6.1.140                                    2 days
app2      restart needed  a, b and 2 more                                   -
old1      unknown         never scanned                                     -
old2      unknown         no package source is enabled, or all are empt...  -

not covered by the baseline: 2 updates on 2 hosts, 1 with a security fix; 2 snaps on 1 host

app1  does not run any more: shop.service (failed)
ok1  drained: --after failed
app2  needs a restart: a runs replaced code
app2  needs a restart: b runs replaced code
app2  needs a restart: c runs replaced code
app2  needs a restart: d runs replaced code
ok1  note: other tools may install the undone versions
old2  unknown: no package source is enabled, or all are empty; configure one and scan again
`
	if out.String() != want {
		t.Errorf("got:\n%s\nwant:\n%s", &out, want)
	}
}

// The export has every host, so that one without a scan cannot pass for a patched one.
func TestStatusByPatch(t *testing.T) {
	p := viewOf(map[string]*patchspec.Report{
		"ok1":  scanned(),
		"old1": nil,
		"web1": scanned(missing("openssl", "Critical", 9), missing("curl", "", 1)),
	})

	var out strings.Builder
	if err := cmdenv.WriteRows(&out, patchRecords(p.Set)); err != nil {
		t.Fatal(err)
	}

	const want = `as_of,host,host_id,status,reason,scanned,patch,state,installed,offered,classification,severity,critical,since,age_days,advisories
2027-01-10T12:00:00Z,ok1,ok1,COMPLIANT,,2027-01-10T12:00:00Z,,,,,,,,,,
2027-01-10T12:00:00Z,old1,old1,UNKNOWN,never scanned,,,,,,,,,,,
2027-01-10T12:00:00Z,web1,web1,NON_COMPLIANT,,2027-01-10T12:00:00Z,openssl.amd64,Missing,1,2,Security,Critical,true,2027-01-01,9,
2027-01-10T12:00:00Z,web1,web1,NON_COMPLIANT,,2027-01-10T12:00:00Z,curl.amd64,Missing,1,2,Security,,false,2027-01-09,1,
`
	if got := strings.ReplaceAll(out.String(), "\r", ""); got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}

// A plan starts with its summary, and has one row for each package.
func TestPlan(t *testing.T) {
	planned := func() *patchspec.Report {
		r := scanned(missing("openssl", "Critical", 3), missing("curl", "", 1))
		upgrade := patchspec.Step{Action: patchspec.Upgrade, Name: "openssl.amd64", From: "1", To: "2"}
		irreversible := upgrade
		irreversible.Reason = "the installed version is no longer available"
		r.Plan = &patchspec.Plan{Irreversible: []patchspec.Step{irreversible}, Reboot: []string{"openssl"}, Steps: []patchspec.Step{
			upgrade,
			{Action: patchspec.Upgrade, Name: "curl.amd64", From: "1", To: "2"},
			{Action: patchspec.Add, Name: "libnew.amd64", To: "1", Reason: "dependency"},
		}}
		return r
	}
	p := viewOf(map[string]*patchspec.Report{"web1": planned(), "web2": planned(), "old1": nil})

	var out strings.Builder
	p.writePlan(&out)

	const want = `2 packages would be brought up to date on 2 hosts
2 with a security fix, 1 critical, 1 new; a reboot is needed on 2 hosts

ACTION   PACKAGE        OLD  NEW  REASON             NOTE     HOSTS
install  libnew.amd64   -    1    dependency         -        web[1-2]
reboot   -              -    -    openssl            -        web[1-2]
upgrade  curl.amd64     1    2    Security           -        web[1-2]
upgrade  openssl.amd64  1    2    Security Critical  no undo  web[1-2]

web[1-2]  no undo: the installed version is no longer available
`
	if out.String() != want {
		t.Errorf("got:\n%s\nwant:\n%s", &out, want)
	}
}
