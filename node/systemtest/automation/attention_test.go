package automation

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node"
	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/attention"
	"fleet/node/sim"
	"fleet/node/spec/definition"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/liveness"
)

// fullCheck runs the full check with a new client, as a monitoring system does.
func fullCheck(f *stateFleet) *attention.Report {
	f.T.Helper()
	api := f.Client()
	defer api.Close()
	return attention.Check(f.T.Context(), api)
}

// wantProblems requires the full check to find exactly the problems with these titles, and to read everything.
func wantProblems(f *stateFleet, when string, want ...string) {
	f.T.Helper()
	report := fullCheck(f)

	var got []string
	for _, item := range report.Problems() {
		got = append(got, item.Title)
	}
	if !slices.Equal(got, want) || len(report.Unchecked) > 0 {
		f.T.Fatalf("%s: got the problems %q and the gaps %v, want %q", when, got, report.Unchecked, want)
	}
}

// A fleet with an association, a window and a rule passes the full check at all times while each
// host reboots in turn. One of them is the leader.
func TestHealthyFleetPassesFullCheckThroughReboots(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	reportAssociations := func(_ string, c *node.Config) {
		c.Inventory = filepath.Join(c.DataDir, "no-custom-inventory")
		c.InventoryTypes = []string{inventoryspec.AssociationType}
	}
	withState(t, 3, 1, sim.Options{Configure: reportAssociations}, func(f *stateFleet) {
		f.activate("motd", everyHost("motd", sim.Nightly))
		rule := []byte("SELECT node FROM association WHERE Status = 'Drifted'")
		f.Define(definition.RuleType, client.Change{DefineItem: fleet.DefineItem{Name: "no-drift"}, Content: rule})
		f.CreateWindow("hourly", sim.HourlyWindow(fleet.WindowTask{Name: "task"}))
		f.JumpBeforeHour(1)
		expectRun(f.Fleet, scheduledRunID(f.Fleet, "hourly", 1), fleet.ExecutionSuccess, "")
		time.Sleep(time.Minute)

		noticed := map[string]bool{}
		monitor := func(when string, span time.Duration) {
			for start := time.Now(); time.Since(start) < span; time.Sleep(7 * time.Second) {
				report := fullCheck(f)
				if report.Status() != fleet.HealthOK {
					f.T.Fatalf("%s after %s: got %s: %s, want OK", time.Since(start), when, report.Status(), report.Summary())
				}
				for _, item := range report.Items {
					noticed[item.WarningCode] = true
				}
			}
		}

		leaders := map[string]bool{}
		for _, host := range f.names() {
			leaders[f.AwaitLeader()] = true
			f.Crash(host)
			monitor(host+" went down", 70*time.Second)
			f.Start(host)
			monitor(host+" started", 70*time.Second)
		}

		// The test proves something only if the check saw the reboots.
		if len(leaders) < 2 {
			f.T.Errorf("got the leaders %v, want a change", leaders)
		}
		for _, code := range []string{"HostOffline", "VoterUnreachable", "NoSpareVoter"} {
			if !noticed[code] {
				f.T.Errorf("got notices for %v, want one for %s", noticed, code)
			}
		}
	})
}

// A host that does not return fails the full check once the grace for a reboot is over. It keeps
// failing it after the voter has restarted, and so has forgotten when it last saw that host.
func TestFullCheckFindsLostHost(t *testing.T) {
	t.Parallel()
	withState(t, 1, 1, sim.Options{}, func(f *stateFleet) {
		const oneVoter = "this fleet has one voter: if n1 fails, you cannot run commands or make changes"
		f.Crash("n2")
		time.Sleep(time.Minute)
		wantProblems(f, "after a minute", oneVoter)

		f.skip(liveness.RebootGrace)
		wantProblems(f, "after the grace", "1 host offline", oneVoter)

		f.Crash("n1")
		f.Start("n1")
		f.AwaitReady("n1")
		wantProblems(f, "after the voter's restart", oneVoter, "1 host not heard from since the voters started")
	})
}

// A host is online for only 90 seconds at a time, which is too slow for the warning about restarts. Two
// absences can be reboots, but the third fails the full check.
func TestFullCheckFindsFlappingHost(t *testing.T) {
	t.Parallel()
	withState(t, 1, 1, sim.Options{}, func(f *stateFleet) {
		const oneVoter = "this fleet has one voter: if n1 fails, you cannot run commands or make changes"
		goOffline := func() {
			time.Sleep(90 * time.Second)
			f.Crash("n2")
			time.Sleep(2 * time.Minute)
			f.skip(6 * time.Minute)
		}

		for range 2 {
			goOffline()
			wantProblems(f, "during a reboot", oneVoter)
			f.Start("n2")
		}

		goOffline()
		wantProblems(f, "during the third absence", "1 host repeatedly offline", oneVoter)
	})
}

// A trigger starts a runbook for each host on which a command fails. Its success on n5 does not hide its
// failure on n4, but a success on n4 does.
func TestFullCheckKeepsFailureOfTriggeredRun(t *testing.T) {
	t.Parallel()
	withTriggers(t, func(t *testing.T, f *triggerFleet) {
		failsCheck := func() bool {
			isRun := func(item attention.Item) bool { return item.Kind == attention.RunbookRun }
			return slices.ContainsFunc(fullCheck(f.stateFleet).Problems(), isRun)
		}
		trigger := func(host, script string) {
			book := triggeredRunbook("heal", onFailedHost, "$.detail.instance-id", scriptStep("{{ Subject }}", script), 10)
			book.Expect = f.version(fleet.RunbookType, "heal")
			f.Define(fleet.RunbookType, book)
			f.sendScript(host, "bad")
			time.Sleep(20 * time.Second)
		}

		trigger("n4", "bad repair")
		trigger("n5", "repair")
		f.expectRuns("after both hosts", "heal", "Failed n4", "Success n5")
		if !failsCheck() {
			t.Error("after the success on n5: got no problem, want the failure on n4")
		}

		trigger("n4", "repair again")
		if failsCheck() {
			t.Error("after the success on n4: got a failed run, want none")
		}
	})
}

// A host cannot write to its data directory, but keeps sending heartbeats. The full check names it
// until the directory is repaired.
func TestFullCheckFindsUnwritableDataDirectory(t *testing.T) {
	t.Parallel()
	withState(t, 1, 1, sim.Options{}, func(f *stateFleet) {
		const want = "n2: The data directory cannot be written"

		// Permissions do not stop root, so put a directory where the host writes its probe.
		obstacle := filepath.Join(f.DataDir("n2"), "reserve.probe")
		testcheck.NoError(f.T, os.MkdirAll(filepath.Join(obstacle, "x"), 0o700))
		time.Sleep(80 * time.Second)
		if got := fullCheck(f).Summary(); !strings.Contains(got, want) {
			f.T.Errorf("got %q, want %q", got, want)
		}

		testcheck.NoError(f.T, os.RemoveAll(obstacle))
		time.Sleep(80 * time.Second)
		if got := fullCheck(f).Summary(); strings.Contains(got, want) {
			f.T.Errorf("after the repair: got %q, want no such problem", got)
		}
	})
}

// A rollout waits for a host that is off. Only the leader knows that, but a monitoring system asks
// any voter.
func TestFullCheckHasTheLeadersWarnings(t *testing.T) {
	t.Parallel()
	withState(t, 3, 1, sim.Options{}, func(f *stateFleet) {
		admin := f.Client()
		defer admin.Close()
		f.LabelAsWeb(admin, "n4")
		f.Crash("n4")
		time.Sleep(time.Minute)
		f.associate("web", webHosts("web", sim.Nightly))
		time.Sleep(45 * time.Second)

		for _, voter := range f.names() {
			options := client.Options{Addresses: []string{f.Address(voter)}, Dial: f.OperatorHost.DialContext, Now: f.Clock(sim.Operator)}
			api, err := client.Open(f.T.Context(), f.Credential, options)
			testcheck.NoError(f.T, err)
			report := attention.Check(f.T.Context(), api)
			api.Close()

			if !slices.ContainsFunc(report.Items, func(item attention.Item) bool { return item.WarningCode == "RolloutWaiting" }) {
				f.T.Errorf("%s: got %s, want the warning RolloutWaiting", voter, report.Summary())
			}
		}
	})
}
