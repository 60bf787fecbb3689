package automation

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
)

// expandLines turns "A x y; B z" into the sorted lines "A x", "A y" and "B z".
func expandLines(text string) (lines []string) {
	for group := range strings.SplitSeq(text, "; ") {
		word, names, _ := strings.Cut(group, " ")
		for name := range strings.FieldsSeq(names) {
			lines = append(lines, word+" "+name)
		}
	}
	slices.Sort(lines)
	return lines
}

func wantLines(t *testing.T, what string, got []string, want string) {
	t.Helper()
	if slices.Sort(got); !slices.Equal(got, expandLines(want)) {
		t.Errorf("%s:\n got %q\nwant %q", what, got, expandLines(want))
	}
}

// For each way in which standing work stops or shrinks, the preview, the warnings and their
// events name exactly the work that is affected, and all clear after the repair.
func TestNothingStopsSilently(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	const (
		runs      = "window association runbook"
		cannotRun = "WindowCannotRun window; AssociationCannotRun association; RunbookCannotRun runbook"
		orphaned  = cannotRun + "; DormantGrants /app; NotificationFailing notification"
	)
	type F = *standingFleet
	restoreRole := func(f F) { f.role("team", onProduction, onSecrets) }
	relabel := func(label string) func(F) { return func(f F) { f.label("n2", label); f.label("n3", label) } }
	issuer := func(may ...string) func(F) {
		return func(f F) { f.request("PutOperator", fleet.PutOperatorRequest{Name: "kim", May: may}) }
	}
	addKim := func(f F) {
		key, public := f.newKey()
		f.request("PutOperator", map[string]any{"Name": "kim", "PublicKey": public, "May": []string{"SendCommand", "CreateLease"}})
		admin := f.Credential
		f.Credential.Operator, f.Credential.Key = "kim", key
		f.lease("lease", 60*sim.Day)
		f.Credential = admin
	}
	for name, way := range map[string]struct {
		change, repair    func(F)
		preview, warnings string
	}{
		"narrower role": {func(f F) { f.role("team", onWeb, onSecrets) }, restoreRole,
			"Narrows notification " + runs + "; Warns notification", "HostsDropped " + runs + "; EventsHidden notification"},
		"another role": {func(f F) { f.role("web", onWeb, onSecrets); f.account("svc", "web", 0) }, func(f F) { f.account("svc", "team", 0) },
			"Narrows notification " + runs + "; Warns notification", "HostsDropped " + runs + "; EventsHidden notification"},
		"role without commands": {func(f F) { f.role("team", onSecrets) }, restoreRole,
			"Stops " + runs + "; Narrows notification; Warns notification", cannotRun + "; EventsHidden notification"},
		"role without secrets": {func(f F) { f.role("team", onProduction) }, restoreRole, "Stops /app; Warns runbook", "DormantGrants /app; EventsHidden runbook"},
		"role without backups": {func(f F) { f.role("archive", onWeb) }, func(f F) { f.role("archive", onBackups) }, "Stops backup", "BackupFailed n1"},
		"host leaves the role": {func(f F) { f.label("n3", "zone=b") }, relabel("zone=a"), "Narrows notification " + runs, "HostsLeftOut " + runs},
		"voter matches":        {func(f F) { f.label("n1", "env=prod", "zone=a") }, func(f F) { f.label("n1", "env=control") }, "Warns " + runs, "HostsLeftOut " + runs},
		"hosts leave the targets": {relabel("env=test"), relabel("env=prod"),
			"Narrows /app recording " + runs + "; Warns /app recording " + runs, "NoHosts /app recording " + runs},
		"owner is removed": {func(f F) { f.request("DeleteOperator", fleet.DeleteOperatorRequest{Name: "svc"}) },
			func(f F) { f.account("svc", "team", 0); f.keepOwned() }, "Remains n[2-3]; Stops /app notification " + runs, orphaned},
		"owners expire soon": {func(f F) { f.account("svc", "team", 10*sim.Day); f.account("archiver", "archive", 10*sim.Day) },
			func(f F) { f.account("svc", "team", 0); f.account("archiver", "archive", 0) },
			"Ends /app notification backup " + runs, "OwnerExpiring /app notification backup " + runs},
		"owner has expired":   {func(f F) { f.account("svc", "team", 5*time.Second) }, func(f F) { f.account("svc", "team", 0) }, "Ends /app notification " + runs, orphaned},
		"document is removed": {func(f F) { f.drop("Document", "job") }, func(f F) { f.keep("Document", "job", jobDocument); f.keepOwned() }, "Stops " + runs, cannotRun},
		"newer document":      {func(f F) { f.keep("Document", "job", jobDocument+"\n") }, F.keepOwned, "Warns window association", "PinOutdated window association"},
		"end date":            {func(f F) { f.keepWindow(f.Now().Add(3 * sim.Day).Format(time.DateOnly)) }, func(f F) { f.keepWindow("") }, "Ends window; Warns window", "ScheduleEnding window"},
		"freeze": {func(f F) {
			f.keep(fleet.FreezeType, "freeze", fleet.Freeze{Periods: []fleet.FreezePeriod{{From: f.Now(), Until: f.Now().Add(9 * sim.Day)}}})
			f.nextDay()
			f.nextDay()
		}, func(f F) { f.drop(fleet.FreezeType, "freeze") }, "Skips window", "WindowSkipped window"},
		"grant is removed": {func(f F) {
			f.grantSecret("/app/key")
			f.drop(fleet.GrantType, "/app/key")
			f.keep(fleet.WindowType, "secret", fleet.Window{Duration: "1h", Targets: production, Tasks: []fleet.WindowTask{
				{Name: "key", Document: "Fleet-File", Parameters: map[string][]string{"Path": {"/key"}, "Content": {"{{ssm-secure:/app/key}}"}}},
			}})
			f.drop(fleet.GrantType, "/app")
		}, F.keepOwned, "Removes /app /app/key; Warns secret", "SecretNotGranted secret"},
		"forgotten pause": {func(f F) { f.setPaused(true); f.nextDay(); f.skip(7 * sim.Day) }, func(f F) { f.setPaused(false) },
			"Pauses " + runs, "WindowSkipped window; PausedLong " + runs},
		"issuer is demoted": {func(f F) { addKim(f); issuer("CreateLease")(f) }, issuer("CreateLease", "SendCommand"), "Stops lease", "Stopped lease"},
		"approver is removed": {func(f F) {
			addKim(f)
			f.keep(fleet.RoleType, "guarded", fleet.AccessRole{Rules: []fleet.AccessRule{onWeb}, Approvers: &fleet.Approvers{From: []string{"kim"}, Required: 1}})
			f.request("DeleteOperator", fleet.DeleteOperatorRequest{Name: "kim"})
		}, addKim, "Stops guarded; Removes lease", "Stopped guarded"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withStandingWork(t, func(f *standingFleet) {
				wantLines(t, "warnings before", f.warnings(), "")
				since, effects, codes := f.Now(), []string{}, ""
				f.previewed = nil
				way.change(f)
				for _, c := range f.previewed {
					effects = append(effects, c.Effect+" "+c.Name)
				}
				slices.Sort(effects)
				wantLines(t, "preview", slices.Compact(effects), way.preview)
				for _, w := range expandLines(way.warnings) {
					codes += " " + strings.Fields(w)[0]
				}
				time.Sleep(150 * time.Second)
				wantLines(t, "warnings", f.warnings(), way.warnings)
				wantLines(t, "events", f.warningEvents(since), "Raised"+codes)
				since = f.Now()
				way.repair(f)
				time.Sleep(5 * time.Minute)
				wantLines(t, "warnings after the repair", f.warnings(), "")
				wantLines(t, "events after the repair", f.warningEvents(since), "Cleared"+codes)
			})
		})
	}
}

// Runs name the hosts that their owner has lost, and are no success. Storing them again does not change that.
func TestRunsReportDroppedHosts(t *testing.T) {
	t.Parallel()
	withStandingWork(t, func(f *standingFleet) {
		f.role("team", onProduction, onSecrets, fleet.AccessRule{Operations: []string{"SignalExecution"}})
		f.keep(fleet.WindowType, "nested", fleet.Window{
			Schedule: "cron(0 1 * * ? *)", Duration: "1h", Tasks: []fleet.WindowTask{{Name: "job", Runbook: "runbook", FollowDocuments: true}},
		})
		f.role("team", onWeb, onSecrets, fleet.AccessRule{Operations: []string{"SignalExecution"}})
		f.keepWindow("")
		f.redefine("Parameter", fleet.DefineItem{Name: "/app/go", Attributes: map[string]string{"Type": "String"}}, []byte("1"))
		time.Sleep(20 * time.Second)
		f.skip(time.Hour)
		f.skip(23 * time.Hour)
		var ended []string
		for _, e := range f.store().Executions() {
			run := awaitRecord(f.Fleet, e.ID, func(e *fleet.Execution) bool { return !e.Open() })
			if e.Parent() == "" && e.Type != fleet.AssociationType {
				ended = append(ended, fmt.Sprintf("%s %d %s %s", run.Status, run.Hosts.Succeeded, run.LeftOut, run.Name))
			}
		}
		slices.Sort(ended)
		if want := []string{"Incomplete 1 [n3] nested", "Incomplete 1 [n3] runbook", "Incomplete 1 [n3] window"}; !slices.Equal(ended, want) {
			t.Errorf("got %q, want %q", ended, want)
		}
		var hosts fleet.DescribeAssociationHostsResult
		f.Call("DescribeAssociationHosts", fleet.DescribeAssociationHostsRequest{InstanceId: f.Nodes["n3"].ID()}, &hosts)
		if h := hosts.Hosts; len(h) != 1 || h[0].Status != fleet.SyncUnknown || !strings.Contains(h[0].Reason, "outside the roles of its owner svc") {
			t.Errorf("the association on n3: %+v", h)
		}
	})
}

// A warning is raised again when it gets worse, and when its silence ends.
func TestSilence(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withStandingWork(t, func(f *standingFleet) {
		after := func(what string, change func(), warnings, events string) {
			t.Helper()
			since := f.Now()
			change()
			time.Sleep(150 * time.Second)
			wantLines(t, what+": warnings", f.warnings(), "HostsLeftOut "+warnings)
			wantLines(t, what+": events", f.warningEvents(since), "Raised "+events)
		}
		after("one host", func() { f.label("n3", "zone=b") }, "window association runbook", "HostsLeftOut HostsLeftOut HostsLeftOut")
		after("two hosts, and a silence", func() {
			f.Call("SilenceWarning", fleet.Silence{Code: "HostsLeftOut", Subject: "window", Until: fleet.InstantOf(f.Now().Add(time.Hour).UnixNano()), Reason: "moving"}, nil)
			f.label("n2", "zone=b")
		}, "association runbook", "HostsLeftOut HostsLeftOut")
		after("an hour", func() { f.AdvanceClocks(time.Hour) }, "window association runbook", "HostsLeftOut")
		if _, ended := f.store().Silences(f.Now().UnixNano()); len(ended) > 0 {
			t.Errorf("still stored: %+v", ended)
		}
	})
}
