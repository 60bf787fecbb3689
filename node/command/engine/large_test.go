package engine

import (
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// newLargeWorld returns a full fleet. The hosts that it adds to newWorld are named x, and are in
// the patch groups web and db in turn. Each group has a baseline for each of the systems.
func newLargeWorld(t *testing.T, systems ...string) *world {
	w := newWorld(t)

	groups := []string{"web", "db"}
	for _, system := range systems {
		for _, group := range groups {
			content := fmt.Sprintf(`{"OperatingSystem":%q,"PatchGroups":[%q],"ApprovedPatches":["curl"]}`, system, group)
			w.define("ada", "Baseline", group+"-"+system, content)
		}
	}

	w.write(func(txn *state.Txn) {
		for i := txn.NodeCount(); i < fleet.MaxHosts; i++ {
			public := fleet.PublicKey{byte(i), byte(i >> 8)}
			labels := map[string]string{definition.PatchGroup: groups[i%2]}
			txn.PutNode(&fleet.Node{ID: fleet.NodeIDOf(public), Name: "x", Key: public, Labels: labels})
		}
	})
	return w
}

// endRound fails some of the hosts named x in the newest command, and lets those of newWorld
// succeed. The others are offline.
func (w *world) endRound(failures int) {
	w.t.Helper()
	c := w.command()
	for rows := range slices.Chunk(w.view().Invocations(c.ID), fleet.ShardSize) {
		e := &entry.Results{Stamp: w.stamp(), Command: c.ID, Attempt: 1}
		for _, row := range rows {
			switch name := w.view().NodeName(c.Targets[row.Index]); {
			case name != "x":
				row = w.result(c, name, name, fleet.Success).Rows[0]
			case failures > 0:
				failures--
				row = fleet.Invocation{Index: row.Index, State: fleet.Failed, Started: w.stamp()}
			default:
				row = fleet.Invocation{Index: row.Index, State: fleet.Undeliverable, Reason: fleet.ReasonOffline}
			}
			e.Rows = append(e.Rows, row)
		}
		w.must(e)
	}
	w.tick(0)
}

func (w *world) endRounds(failures ...int) {
	w.t.Helper()
	for _, n := range failures {
		w.endRound(n)
	}
}

// wantRounds compares the newest execution with "STATUS: HOSTS STATUS, ...", and a part of its reason.
func (w *world) wantRounds(summary, reason string) {
	w.t.Helper()
	e := w.execution()
	var steps []string
	for _, step := range e.Steps {
		hosts := 0
		if c := w.view().Command(step.Command); c != nil {
			hosts = len(c.Targets)
		}
		steps = append(steps, fmt.Sprint(hosts, " ", step.Status))
	}

	if got := fmt.Sprintf("%s: %s", e.Status, strings.Join(steps, ", ")); got != summary || !strings.Contains(e.Reason, reason) {
		w.t.Errorf("got  %s (%s)\nwant %s (%s)", got, e.Reason, summary, reason)
	}
}

// wantEachHostOnce checks that the commands of the newest execution reach every host once, with
// the baselines of its patch group in the form and size that hosts accept.
func (w *world) wantEachHostOnce(systems ...string) {
	w.t.Helper()
	reached := map[fleet.NodeID]int{}
	for _, step := range w.execution().Steps {
		c := w.view().Command(step.Command)
		if len(c.Parameters) > 192<<10 {
			w.t.Errorf("the parameters have %d bytes, want at most the 192 KiB that hosts accept", len(c.Parameters))
		}

		assigned := w.assignedBaselines(c)
		for _, id := range c.Targets {
			reached[id]++
			group := w.view().Node(id).Labels[definition.PatchGroup]
			for _, system := range systems {
				if group != "" && !assigned[fmt.Sprintf("%s-%s:1 %s", group, system, id)] {
					w.t.Fatalf("%s lacks the baseline of %s for %s", id, group, system)
				}
			}
		}
	}

	for _, n := range w.view().Nodes() {
		if reached[n.ID] != 1 {
			w.t.Fatalf("%s is in %d commands, want 1", n.ID, reached[n.ID])
		}
	}
}

// assignedBaselines returns the set of "BASELINE:VERSION HOST-ID" that a command carries.
func (w *world) assignedBaselines(c *fleet.Command) map[string]bool {
	w.t.Helper()
	var parameters wire.StringMap
	testcheck.NoError(w.t, wire.Unmarshal(c.Parameters, &parameters))
	d, err := document.Parse(w.view().Content(c.Document))
	testcheck.NoError(w.t, err)
	patches, err := definition.PatchSteps(d, parameters)
	testcheck.NoError(w.t, err)

	assigned := map[string]bool{}
	for _, s := range patches {
		entries, _ := document.Strings(s.Inputs["baselines"])
		for _, carried := range entries {
			name, hosts, _ := definition.Carried(carried)
			for id := range strings.FieldsSeq(hosts) {
				assigned[name+" "+id] = true
			}
		}
	}
	return assigned
}

// A patch command lists the hosts of each baseline, so one command cannot hold a full fleet. The task is
// then split into rounds, which reach each host once, and the voter last.
func TestWindowOnAFullFleet(t *testing.T) {
	testcheck.Long(t)
	for name, c := range map[string]struct {
		task    task
		systems []string
		rounds  int
	}{
		"script":        {task{Script: strings.Repeat("x", 60<<10)}, nil, 1},
		"no baselines":  {task{Patch: fleet.PatchInstall}, nil, 1},
		"scan":          {task{Patch: fleet.PatchScan}, []string{"DEBIAN"}, 3},
		"three systems": {task{Patch: fleet.PatchInstall}, []string{"DEBIAN", "UBUNTU", "WINDOWS"}, 5},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newLargeWorld(t, c.systems...)
			w.offline = "x"
			w.put("ada", c.task)

			w.tick(time.Hour)
			for w.execution().Open() {
				w.succeed()
			}

			if got := len(w.execution().Steps); got != c.rounds {
				t.Errorf("got %d rounds, want %d", got, c.rounds)
			}
			w.wantHosts(fleet.HostCounts{Succeeded: 4, Offline: fleet.MaxHosts - 4})
			w.wantEachHostOnce(c.systems...)
			if !slices.Contains(w.command().Targets, nodeID("v")) {
				t.Error("the voter is not in the last round")
			}
		})
	}
}

// A patch task for 10,100 hosts takes three rounds. They act as one task: they share the error limit, and
// whatever ends one round early also cancels the rest.
func TestRounds(t *testing.T) {
	testcheck.Long(t)
	install := func(w *world, maxErrors string) {
		w.put("ada",
			task{Patch: fleet.PatchInstall, MaxErrors: maxErrors, StopOnFailure: true},
			task{Priority: 1, Targets: targets{named("a")}})
		w.tick(time.Hour)
	}
	// wantLimits compares the newest command with "MAX-CONCURRENCY MAX-ERRORS".
	wantLimits := func(w *world, want string) {
		w.t.Helper()
		if c := w.command(); c.MaxConcurrency+" "+c.MaxErrors != want {
			w.t.Errorf("the limits are %s %s, want %s", c.MaxConcurrency, c.MaxErrors, want)
		}
	}
	scan := func(w *world, maxErrors string) {
		w.associate("ada", desired{Patch: fleet.PatchScan, MaxErrors: maxErrors})
		w.succeed() // the canary
	}

	for name, run := range map[string]func(*world){
		"limits apply to all rounds together": func(w *world) {
			install(w, "1%")
			wantLimits(w, "1010 101")

			w.endRound(100)
			wantLimits(w, "1010 1")

			w.endRound(2)
			w.wantRounds("Failed: 4096 Failed, 4096 Failed, 0 Failed, 0 Skipped", "more hosts failed than MaxErrors 101 allows")
			if n := w.execution().Hosts.Counts; n.Failed != 102 || n.NotStarted < 1908 {
				w.t.Errorf("got hosts %+v, want 102 failed and at least the last round's 1908 not started", n)
			}
		},
		"an early failure stops later tasks": func(w *world) {
			install(w, "1")
			w.endRounds(1, 0, 0)
			w.wantRounds("Failed: 4096 Failed, 4096 Incomplete, 1908 Incomplete, 0 Skipped", "task t1 failed")
		},
		"later tasks wait for the last round": func(w *world) {
			install(w, "0")
			w.endRounds(0, 0)
			w.wantRounds("InProgress: 4096 Incomplete, 4096 Incomplete, 1908 InProgress", "")

			w.endRounds(0, 0)
			w.wantRounds("Incomplete: 4096 Incomplete, 4096 Incomplete, 1908 Incomplete, 1 Success", "")
		},
		"cancelled command": func(w *world) {
			install(w, "100%")
			w.cancel()
			w.expire(12 * time.Minute)
			w.wantRounds("Cancelled: 4096 Cancelled, 0 Cancelled, 0 Skipped", "")
			w.wantHosts(fleet.HostCounts{NotStarted: fleet.MaxHosts})
		},
		"stopped run": func(w *world) {
			install(w, "0")
			w.stop()
			w.expire(12 * time.Minute)
			w.wantRounds("Cancelled: 4096 Cancelled, 0 Cancelled, 0 Cancelled", "stopped by ada")
			w.wantHosts(fleet.HostCounts{NotStarted: fleet.MaxHosts})
		},
		"cutoff": func(w *world) {
			install(w, "0")
			w.wait(20 * time.Minute)
			w.endRound(0)
			w.wantRounds("TimedOut: 4096 Incomplete, 0 TimedOut, 0 TimedOut", "the cutoff passed")

			tasks, unsent := InstallTasks(w.view(), w.execution())
			if got := len(unsent(&tasks[0])); got != fleet.MaxHosts-4096 {
				w.t.Errorf("%d hosts were sent no command, want all but the first round's 4096", got)
			}
		},
		"association passes within MaxErrors": func(w *world) {
			scan(w, "3")
			w.endRounds(2, 1, 0)
			w.wantRounds("Failed: 1 Success, 4096 Failed, 4096 Failed, 1907 Incomplete", "within MaxErrors 3")
			w.wantEachHostOnce("DEBIAN")
			w.wantKept("a1 b1 c1 v1")
		},
		"association fails in its last round": func(w *world) {
			scan(w, "3")
			w.endRounds(2, 1, 1)
			w.wantRounds("Failed: 1 Success, 4096 Failed, 4096 Failed, 1907 Failed", "more hosts failed than MaxErrors 3 allows")
			w.wantKept("")
		},
		"association fails early": func(w *world) {
			scan(w, "3")
			w.endRound(4)
			w.wantRounds("Failed: 1 Success, 4096 Failed, 0 Failed", "more hosts failed than MaxErrors 3 allows")
			w.wantKept("")
		},
		"association runs out of time": func(w *world) {
			scan(w, "3")
			w.wait(25 * time.Hour)
			w.endRound(1)
			w.wantRounds("Failed: 1 Success, 4096 Failed, 0 TimedOut", "")
			w.wantKept("")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			run(newLargeWorld(t, "DEBIAN"))
		})
	}
}

// A request that names all hosts but one must pack their IDs. The approver sees how many there are,
// and the rollout runs in rounds.
func TestApprovedRolloutOnAFullFleet(t *testing.T) {
	testcheck.Long(t)
	w := newLargeWorld(t, "DEBIAN")
	w.role("patch", fleet.AccessRole{
		Rules:     []fleet.AccessRule{{Operations: []string{policy.SendCommand}}},
		Approvers: &fleet.Approvers{From: []string{"ada"}, Required: 1},
	})
	w.operator("wes", "patch")

	var ids []string
	for _, n := range w.view().Nodes() {
		if n.Name != "c" {
			ids = append(ids, string(n.ID))
		}
	}
	packed, err := entry.PackIDs(ids)
	testcheck.NoError(t, err)
	install := task{Name: "patch", Patch: fleet.PatchInstall, CanaryHosts: new(named("a"))}
	req := entry.SignalV1{
		Action: fleet.SignalStart, Type: fleet.RolloutType, Role: "patch", Comment: "monthly",
		PackedInstanceIds: base64.StdEncoding.EncodeToString(packed),
		Content:           string(w.json(fleet.Window{Duration: "24h", Tasks: []task{install}})),
	}

	testcheck.NoError(t, w.try("wes", req))
	if subject := w.approval().Subject; !strings.Contains(subject, `"HostCount":10099`) {
		t.Errorf("the approvers see %.300s, want a HostCount of 10099", subject)
	}

	w.approve("ada")
	w.endRounds(0, 0, 0, 0)
	w.wantRounds("Incomplete: 1 Success, 4096 Incomplete, 4096 Incomplete, 1906 Incomplete", "")
	w.wantHosts(fleet.HostCounts{Succeeded: 3, Offline: fleet.MaxHosts - 4})
}

func TestRunbookStepOnAFullFleet(t *testing.T) {
	w := newLargeWorld(t)
	w.runbook("ada", "{name: all, action: 'aws:runCommand', inputs: {DocumentName: AWS-RunShellScript, "+
		"Targets: [{Key: InstanceIds, Values: ['*']}], Parameters: {commands: [date]}}}")
	w.wantRounds("InProgress: 10100 InProgress", "")
}

// The carried patch document holds the baselines, and has a lower limit than a request.
func TestRoundsOfANestedPatchDocument(t *testing.T) {
	testcheck.Long(t)
	w := newLargeWorld(t, "DEBIAN")
	w.define("ada", "Document", "nightly", `{"schemaVersion":"2.2","mainSteps":[{"name":"patch","action":"aws:runDocument",
		"inputs":{"documentType":"SSMDocument","documentPath":"AWS-RunPatchBaseline","documentParameters":{"Operation":"Scan"}}}]}`)
	w.offline = "x"
	w.put("ada", task{Document: "nightly", FollowDocuments: true})

	w.tick(time.Hour)
	for w.execution().Open() {
		w.succeed()
	}

	w.wantHosts(fleet.HostCounts{Succeeded: 4, Offline: fleet.MaxHosts - 4})
	for _, step := range w.execution().Steps {
		if c := w.view().Command(step.Command); !strings.Contains(string(c.Parameters), "web-DEBIAN:1") {
			t.Errorf("round %d lacks the baselines", step.Round)
		}
	}
}

// The results of a finished step are not verified again with each later record. Those of the next step
// are.
func TestSuccessesAreVerifiedOnce(t *testing.T) {
	w := newWorld(t)
	w.put("ada", task{Patch: fleet.PatchScan, Targets: targets{named("a")}}, task{Priority: 1, Targets: targets{named("b", "c")}})
	w.tick(time.Hour)
	w.succeed()

	w.doubtful = map[uint32]bool{doubtfulKey(0, 0): true} // only a second verification would notice
	w.must(w.result(w.command(), "b", "v", fleet.Success))
	w.succeed()

	w.want("Failed: t1[a] Success, t2[bc] Failed", fleet.ReasonForged)
	w.wantHosts(fleet.HostCounts{Succeeded: 2, Failed: 1})
}
