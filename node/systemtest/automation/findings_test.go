package automation

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/api/scope"
	rendered "fleet/node/feature/events"
	"fleet/node/feature/inventory"
	"fleet/node/feature/inventorydb"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/node/spec/definition"
	"fleet/node/spec/findingspec"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/policy"
	"fleet/node/ssm"
)

// findingsFleet has hosts whose reports the test writes.
type findingsFleet struct {
	*stateFleet
	read uint64 // the last audit line that expectEvents has seen
}

// report gives all voters a host's signed report.
func (f *findingsFleet) report(host string, parts map[string]inventoryspec.Content) {
	f.T.Helper()
	n := f.Nodes[host]
	r := inventory.Report{Fleet: n.Fleet(), Node: n.ID(), Made: f.Now().UnixNano()}
	contents := map[fleet.Digest][]byte{}
	for _, typ := range slices.Sorted(maps.Keys(parts)) {
		packed, err := parts[typ].Pack()
		testcheck.NoError(f.T, err)
		contents[fleet.Sum(packed)] = packed
		r.Parts = append(r.Parts, inventoryspec.Part{Type: typ, Digest: fleet.Sum(packed), Size: uint32(len(packed)), Captured: r.Made})
	}

	list, err := inventory.ParseReport(r.Sign(n.Key()))
	testcheck.NoError(f.T, err)
	for _, voter := range f.Nodes {
		if m := voter.Voter(); m != nil {
			testcheck.NoError(f.T, sim.QuorumPart[*inventorydb.DB](m).Take(f.T.Context(), list, contents))
		}
	}
}

// reportPackage reports that a host has only this package.
func (f *findingsFleet) reportPackage(host, name string) {
	f.T.Helper()
	f.report(host, map[string]inventoryspec.Content{"AWS:Application": inventoryspec.Rows([]inventoryspec.Application{{Name: name}})})
}

// events describes the compliance events after an audit line, as a principal sees them. It also
// checks that the trail does not contain "confidential", which the tests put into hosts' reports.
func (f *findingsFleet) events(after uint64, by *fleet.Operator) (all []string) {
	f.T.Helper()
	store := f.store()
	visible := scope.VisibleEvents(store, by)
	trail := f.Nodes[f.AwaitLeader()].Voter().Trail()

	testcheck.NoError(f.T, trail.Read(f.T.Context(), after+1, store.Audit().Seq, func(_ uint64, line []byte) error {
		if strings.Contains(string(line), "confidential") {
			f.T.Errorf("got the audit line %s, want none with a host's data", line)
		}

		list, err := visible(line)
		for _, e := range list {
			if text, ok := describeComplianceEvent(e); ok {
				all = append(all, text)
			}
		}
		return err
	}))

	slices.Sort(all)
	return all
}

// describeComplianceEvent returns one line for an event, or false if it is not about compliance.
func describeComplianceEvent(e rendered.Event) (string, bool) {
	text := e.Text(fleet.EventHostName) + " "
	switch e.DetailType {
	case rendered.TypeCompliance:
		text += e.Text("rule") + " " + e.Text("compliance-status")
	case rendered.TypeHostAssociation:
		text += e.Text("association-name") + " is " + e.Text("detailed-status")
	case rendered.TypeFindings:
		finding := e.Detail["findings"].([]any)[0].(map[string]any)
		text += fmt.Sprint(finding["GeneratorId"], " ", finding["Compliance"].(map[string]any)["Status"], " ", finding["RecordState"])
		if p, ok := finding["PatchSummary"].(map[string]any); ok {
			text += fmt.Sprint(" missing=", p["MissingCount"])
		}
	default:
		return "", false
	}

	if e.Failure() {
		text += " (failure)"
	}
	return text, true
}

// expectEvents waits for an evaluation, and requires exactly these new events.
func (f *findingsFleet) expectEvents(when string, wait time.Duration, want ...string) {
	f.T.Helper()
	time.Sleep(wait)
	got := f.events(f.read, &fleet.Operator{Name: "tester", May: []string{policy.All}})
	slices.Sort(want)
	if !slices.Equal(got, want) {
		f.T.Errorf("%s: events %q, want %q", when, got, want)
	}
	f.read = f.store().Audit().Seq
}

// expectCounts requires that exactly one voter has metrics of compliance, and that they are recent.
func (f *findingsFleet) expectCounts(when string, want ...findingspec.RuleCount) {
	f.T.Helper()
	var got []*findingspec.Evaluation
	for _, n := range f.Nodes {
		if c := n.Compliance(); c != nil {
			got = append(got, c)
		}
	}

	if len(got) != 1 {
		f.T.Fatalf("%s: %d voters have metrics, want one", when, len(got))
	}
	if !slices.Equal(got[0].Rules, want) {
		f.T.Fatalf("%s: got the counts %+v, want %+v", when, got[0].Rules, want)
	}
	if age := f.Now().Sub(got[0].Time); age > 6*time.Minute {
		f.T.Fatalf("%s: the evaluation is %s old, want at most 6m", when, age)
	}
}

// putRule stores the next version of a compliance rule.
func (f *findingsFleet) putRule(name, text string) {
	item := fleet.DefineItem{Name: name, Expect: f.version(definition.RuleType, name)}
	f.Define(definition.RuleType, client.Change{DefineItem: item, Content: []byte(text)})
}

// Hosts break a rule and are fixed. Each real change is one event. A new leader, an offline host and
// a broken rule change only the counts, and a removal archives the findings.
func TestFindingsOfRules(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	withState(t, 3, 2, sim.Options{}, func(s *stateFleet) {
		f := &findingsFleet{stateFleet: s}
		const soon, aged = 30 * time.Second, 330 * time.Second
		count := func(compliant, not, unknown int) findingspec.RuleCount {
			return findingspec.RuleCount{Rule: "agent", Type: "rule", Severity: "HIGH", Compliant: compliant, NonCompliant: not, Unknown: unknown}
		}
		f.expectEvents("without rules", soon)
		f.expectCounts("without rules")

		for _, host := range []string{"n1", "n2", "n3"} {
			f.reportPackage(host, "agent")
		}
		f.reportPackage("n4", "confidential")
		f.putRule("agent", "-- severity: high\n"+
			"SELECT node, Name FROM application WHERE Name != 'agent' UNION SELECT node, '' FROM node WHERE reported IS NULL")
		f.expectEvents("before the first report of n5", soon, "n4 agent non_compliant", "n4 fleet/agent FAILED ACTIVE")
		f.reportPackage("n5", "confidential")
		f.expectEvents("after it", soon, "n5 agent non_compliant", "n5 fleet/agent FAILED ACTIVE")
		f.reportPackage("n4", "agent")
		f.expectEvents("fixed", soon, "n4 agent compliant", "n4 fleet/agent PASSED ACTIVE")
		f.expectCounts("fixed", count(4, 1, 0))

		old := f.Leader()
		f.Crash(old)
		f.Crash("n4")
		f.AwaitLeaderOtherThan(old)
		f.Start(old)
		f.expectEvents("with a new leader and an offline host", 2*time.Minute)
		f.expectCounts("with a new leader and an offline host", count(3, 1, 1))
		f.Start("n4")
		f.expectEvents("when it is back", aged)
		f.expectCounts("when it is back", count(4, 1, 0))

		f.putRule("agent", "-- severity: high\nSELECT node FROM missing")
		f.expectEvents("with a broken rule", soon)
		broken := count(0, 0, 5)
		broken.Failed = true
		f.expectCounts("with a broken rule", broken)

		f.Call("DeregisterManagedInstance", ssm.DeregisterManagedInstanceRequest{InstanceId: string(f.ID("n5"))}, nil)
		f.expectEvents("without the host", soon, "n5 fleet/agent FAILED ARCHIVED")
		f.Define(definition.RuleType, client.Change{DefineItem: fleet.DefineItem{Name: "agent", Expect: 2, Remove: true}})
		f.expectEvents("without the rule", soon, "n4 fleet/agent PASSED ARCHIVED")
		f.expectCounts("without the rule")
		if left := f.store().Conditions("finding/"); len(left) > 0 {
			t.Errorf("%d conditions remain, such as %+v; want none", len(left), left[0])
		}
	})
}

// Hosts report the states of two associations and their missing patches. Each change becomes events,
// and a repeated report writes nothing.
func TestFindingsOfAssociationsAndPatches(t *testing.T) {
	t.Parallel()
	withState(t, 1, 1, sim.Options{}, func(s *stateFleet) {
		f := &findingsFleet{stateFleet: s}
		const soon = 30 * time.Second
		f.activate("web-ntp", everyHost("ntp", sim.Nightly))
		f.activate("other", everyHost("other", sim.Nightly))

		report := func(host string, status fleet.SyncStatus, missing int) {
			rows := f.Nodes[host].Associations.Status()
			for i := range rows {
				rows[i].Status, rows[i].Reason = string(status), "confidential"
			}
			f.report(host, map[string]inventoryspec.Content{
				inventoryspec.AssociationType: inventoryspec.Rows(rows),
				"AWS:PatchCompliance":         inventoryspec.Rows([]inventoryspec.Patch{}),
				"AWS:PatchSummary": inventoryspec.Rows([]inventoryspec.PatchSummary{{
					BaselineId: "AWS-DebianDefaultPatchBaseline", Product: "Debian12", OperationType: "Scan", OperationEndTime: f.Now(),
					ScanFormat: inventoryspec.N(2), MissingCount: inventoryspec.N(missing),
				}}),
			})
		}
		// both fills each form with the names of both associations.
		both := func(host string, forms ...string) (all []string) {
			for _, form := range forms {
				all = append(all, host+" "+fmt.Sprintf(form, "web-ntp"), host+" "+fmt.Sprintf(form, "other"))
			}
			return all
		}

		failed := []string{"%s is Failed (failure)", "state:%s non_compliant", "fleet/state:%s FAILED ACTIVE"}
		report("n1", fleet.SyncFailed, 0)
		report("n2", fleet.SyncFailed, 0)
		f.expectEvents("failed", soon, append(both("n1", failed...), both("n2", failed...)...)...)

		// A role holder sees only its own host and its own association.
		c := f.Client()
		f.LabelAsWeb(c, "n2")
		c.Close()
		holder := &fleet.Operator{Name: "web", Roles: []string{"web"}, Held: []fleet.HeldRole{{Name: "web", Rules: []fleet.AccessRule{
			{Operations: []string{policy.Read, "DefineAssociation"}, Labels: map[string]string{"role": "web"}, Prefixes: []string{"web-"}},
		}}}}
		want := []string{"n2 fleet/state:web-ntp FAILED ACTIVE", "n2 state:web-ntp non_compliant", "n2 web-ntp is Failed (failure)"}
		if got := f.events(0, holder); !slices.Equal(got, want) {
			t.Errorf("a role holder sees %q, want %q", got, want)
		}

		before := f.store().Audit().Seq
		report("n2", fleet.SyncFailed, 0)
		f.expectEvents("failed again", 11*time.Minute)
		if after := f.store().Audit().Seq; after != before {
			t.Errorf("an unchanged fleet wrote %d audit lines, want 0", after-before)
		}

		report("n2", fleet.SyncDrifted, 2)
		f.expectEvents("drifted", soon, append(both("n2", "%s is Drifted", "fleet/state:%s FAILED ACTIVE"),
			"n2 fleet:patches non_compliant", "n2 fleet/fleet:patches FAILED ACTIVE missing=2")...)
		report("n2", fleet.SyncDrifted, 5)
		f.expectEvents("more patches", soon, "n2 fleet/fleet:patches FAILED ACTIVE missing=5")
		report("n2", fleet.SyncCorrected, 0)
		f.expectEvents("recovered", soon, append(both("n2", "%s is Compliant", "state:%s compliant", "fleet/state:%s PASSED ACTIVE"),
			"n2 fleet:patches compliant", "n2 fleet/fleet:patches PASSED ACTIVE missing=0")...)

		f.pause("web-ntp", true)
		removeDefinition(f.Fleet, fleet.AssociationType, "other")
		f.expectEvents("paused and removed", soon, "n1 fleet/state:other FAILED ARCHIVED", "n2 fleet/state:other PASSED ARCHIVED")
		f.expectCounts("paused and removed", findingspec.RuleCount{Rule: "fleet:patches", Type: "patch", Severity: "HIGH", Compliant: 2},
			findingspec.RuleCount{Rule: "state:web-ntp", Type: "association", Severity: "UNSPECIFIED", Unknown: 2})
	})
}
