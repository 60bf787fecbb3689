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

// wantLines compares got, in any order, with the lines of expandLines(want).
func wantLines(t *testing.T, what string, got []string, want string) {
	t.Helper()
	slices.Sort(got)
	if !slices.Equal(got, expandLines(want)) {
		t.Errorf("%s:\n got %q\nwant %q", what, got, expandLines(want))
	}
}

// A stoppage is one way in which standing work stops or shrinks.
type stoppage struct {
	change, repair func(*standingFleet)

	// What the change causes, in the notation of expandLines.
	preview  string // "EFFECT NAME"
	warnings string // "CODE SUBJECT"
}

// stoppages returns the cases of TestNothingStopsSilently by name.
func stoppages() map[string]stoppage {
	const (
		runs      = "window association runbook"
		cannotRun = "WindowCannotRun window; AssociationCannotRun association; RunbookCannotRun runbook"
		orphaned  = cannotRun + "; DormantGrants /app; NotificationFailing notification"
	)

	type F = *standingFleet
	restoreRole := func(f F) { f.role("team", onProduction, onSecrets) }
	restoreOwner := func(f F) { f.account("svc", "team", 0) }
	relabel := func(label string) func(F) {
		return func(f F) {
			f.label("n2", label)
			f.label("n3", label)
		}
	}
	permitKim := func(f F, may ...string) {
		f.request("PutOperator", fleet.PutOperatorRequest{Name: "kim", May: may})
	}
	// addKim creates an operator who issues a lease.
	addKim := func(f F) {
		key, public := f.newKey()
		f.request("PutOperator", map[string]any{"Name": "kim", "PublicKey": public, "May": []string{"SendCommand", "CreateLease"}})
		admin := f.Credential
		f.Credential.Operator, f.Credential.Key = "kim", key
		f.lease("lease", 60*sim.Day)
		f.Credential = admin
	}

	return map[string]stoppage{
		"narrower role": {
			change:   func(f F) { f.role("team", onWeb, onSecrets) },
			repair:   restoreRole,
			preview:  "Narrows notification " + runs + "; Warns notification",
			warnings: "HostsDropped " + runs + "; EventsHidden notification",
		},
		"another role": {
			change: func(f F) {
				f.role("web", onWeb, onSecrets)
				f.account("svc", "web", 0)
			},
			repair:   restoreOwner,
			preview:  "Narrows notification " + runs + "; Warns notification",
			warnings: "HostsDropped " + runs + "; EventsHidden notification",
		},
		"role without commands": {
			change:   func(f F) { f.role("team", onSecrets) },
			repair:   restoreRole,
			preview:  "Stops " + runs + "; Narrows notification; Warns notification",
			warnings: cannotRun + "; EventsHidden notification",
		},
		"role without secrets": {
			change:   func(f F) { f.role("team", onProduction) },
			repair:   restoreRole,
			preview:  "Stops /app; Warns runbook",
			warnings: "DormantGrants /app; EventsHidden runbook",
		},
		"role without backups": {
			change:   func(f F) { f.role("archive", onWeb) },
			repair:   func(f F) { f.role("archive", onBackups) },
			preview:  "Stops backup",
			warnings: "BackupFailed n1",
		},
		"host leaves the role": {
			change:   func(f F) { f.label("n3", "zone=b") },
			repair:   relabel("zone=a"),
			preview:  "Narrows notification " + runs,
			warnings: "HostsLeftOut " + runs,
		},
		"voter matches": {
			change:   func(f F) { f.label("n1", "env=prod", "zone=a") },
			repair:   func(f F) { f.label("n1", "env=control") },
			preview:  "Warns " + runs,
			warnings: "HostsLeftOut " + runs,
		},
		"hosts leave the targets": {
			change:   relabel("env=test"),
			repair:   relabel("env=prod"),
			preview:  "Narrows /app recording " + runs + "; Warns /app recording " + runs,
			warnings: "NoHosts /app recording " + runs,
		},
		"owner is removed": {
			change: func(f F) { f.request("DeleteOperator", fleet.DeleteOperatorRequest{Name: "svc"}) },
			repair: func(f F) {
				restoreOwner(f)
				f.keepOwned()
			},
			preview:  "Remains n[2-3]; Stops /app notification " + runs,
			warnings: orphaned,
		},
		"owners expire soon": {
			change: func(f F) {
				f.account("svc", "team", 10*sim.Day)
				f.account("archiver", "archive", 10*sim.Day)
			},
			repair: func(f F) {
				restoreOwner(f)
				f.account("archiver", "archive", 0)
			},
			preview:  "Ends /app notification backup " + runs,
			warnings: "OwnerExpiring /app notification backup " + runs,
		},
		"owner has expired": {
			change:   func(f F) { f.account("svc", "team", 5*time.Second) },
			repair:   restoreOwner,
			preview:  "Ends /app notification " + runs,
			warnings: orphaned,
		},
		"document is removed": {
			change: func(f F) { f.drop("Document", "job") },
			repair: func(f F) {
				f.keep("Document", "job", jobDocument)
				f.keepOwned()
			},
			preview:  "Stops " + runs,
			warnings: cannotRun,
		},
		"newer document": {
			change:   func(f F) { f.keep("Document", "job", jobDocument+"\n") },
			repair:   F.keepOwned,
			preview:  "Warns window association",
			warnings: "PinOutdated window association",
		},
		"end date": {
			change:   func(f F) { f.keepWindow(f.Now().Add(3 * sim.Day).Format(time.DateOnly)) },
			repair:   func(f F) { f.keepWindow("") },
			preview:  "Ends window; Warns window",
			warnings: "ScheduleEnding window",
		},
		"freeze": {
			change: func(f F) {
				f.keep(fleet.FreezeType, "freeze", fleet.Freeze{Periods: []fleet.FreezePeriod{{From: f.Now(), Until: f.Now().Add(9 * sim.Day)}}})
				f.nextDay()
				f.nextDay()
			},
			repair:   func(f F) { f.drop(fleet.FreezeType, "freeze") },
			preview:  "Skips window",
			warnings: "WindowSkipped window",
		},
		"grant is removed": {
			change: func(f F) {
				f.grantSecret("/app/key")
				f.drop(fleet.GrantType, "/app/key")
				f.keep(fleet.WindowType, "secret", fleet.Window{Duration: "1h", Targets: production, Tasks: []fleet.WindowTask{{
					Name: "key", Document: "Fleet-File",
					Parameters: map[string][]string{"Path": {"/key"}, "Content": {"{{ssm-secure:/app/key}}"}},
				}}})
				f.drop(fleet.GrantType, "/app")
			},
			repair:   F.keepOwned,
			preview:  "Removes /app /app/key; Warns secret",
			warnings: "SecretNotGranted secret",
		},
		"forgotten pause": {
			change: func(f F) {
				f.setPaused(true)
				f.nextDay()
				f.skip(7 * sim.Day)
			},
			repair:   func(f F) { f.setPaused(false) },
			preview:  "Pauses " + runs,
			warnings: "WindowSkipped window; PausedLong " + runs,
		},
		"issuer is demoted": {
			change: func(f F) {
				addKim(f)
				permitKim(f, "CreateLease")
			},
			repair:   func(f F) { permitKim(f, "CreateLease", "SendCommand") },
			preview:  "Stops lease",
			warnings: "Stopped lease",
		},
		"approver is removed": {
			change: func(f F) {
				addKim(f)
				f.keep(fleet.RoleType, "guarded", fleet.AccessRole{
					Rules: []fleet.AccessRule{onWeb}, Approvers: &fleet.Approvers{From: []string{"kim"}, Required: 1},
				})
				f.request("DeleteOperator", fleet.DeleteOperatorRequest{Name: "kim"})
			},
			repair:   addKim,
			preview:  "Stops guarded; Removes lease",
			warnings: "Stopped guarded",
		},
	}
}

// For each way in which standing work stops or shrinks, the preview, the warnings and their
// events name exactly the work that is affected, and all clear after the repair.
func TestNothingStopsSilently(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	for name, way := range stoppages() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withStandingWork(t, func(f *standingFleet) {
				wantLines(t, "warnings before", f.warnings(), "")

				since := f.Now()
				f.previewed = nil
				way.change(f)
				var effects []string
				for _, c := range f.previewed {
					effects = append(effects, c.Effect+" "+c.Name)
				}
				slices.Sort(effects)
				wantLines(t, "preview", slices.Compact(effects), way.preview)

				// Each warning has one event when it is raised, and one when it clears.
				var codes string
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

		// The owner loses n3, and the window is stored again.
		f.role("team", onWeb, onSecrets, fleet.AccessRule{Operations: []string{"SignalExecution"}})
		f.keepWindow("")

		// Trigger the runbook, and let both windows come due.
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
		want := []string{"Incomplete 1 [n3] nested", "Incomplete 1 [n3] runbook", "Incomplete 1 [n3] window"}
		if !slices.Equal(ended, want) {
			t.Errorf("got %q, want %q", ended, want)
		}

		var hosts fleet.DescribeAssociationHostsResult
		f.Call("DescribeAssociationHosts", fleet.DescribeAssociationHostsRequest{InstanceId: f.Nodes["n3"].ID()}, &hosts)
		const reason = "outside the roles of its owner svc"
		if h := hosts.Hosts; len(h) != 1 || h[0].Status != fleet.SyncUnknown || !strings.Contains(h[0].Reason, reason) {
			t.Errorf("n3 has the associations %+v, want one that is Unknown with %q", h, reason)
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
			until := fleet.InstantOf(f.Now().Add(time.Hour).UnixNano())
			f.Call("SilenceWarning", fleet.Silence{Code: "HostsLeftOut", Subject: "window", Until: until, Reason: "moving"}, nil)
			f.label("n2", "zone=b")
		}, "association runbook", "HostsLeftOut HostsLeftOut")
		after("an hour", func() { f.AdvanceClocks(time.Hour) }, "window association runbook", "HostsLeftOut")

		if _, ended := f.store().Silences(f.Now().UnixNano()); len(ended) > 0 {
			t.Errorf("the state has the ended silences %+v, want them removed", ended)
		}
	})
}
