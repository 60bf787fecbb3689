package resource

import (
	"os"
	"slices"
	"strings"
	"testing"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/fleet"
)

// portRig runs port steps against a model of Windows Firewall. The lab's TestFirewall and
// TestFirewallBackends connect through the real firewalls of Linux.
type portRig struct {
	*rig
	firewall *fakeFirewall
	check    bool
}

func newPortRig(t *testing.T) *portRig {
	r := &portRig{rig: newRig(t), firewall: newFakeFirewall()}
	r.system.firewall = r.firewall
	return r
}

// step runs the step for one rule of an association, or for a single command if association is "".
func (r *portRig) step(association, rule string, declared []string) string {
	r.t.Helper()
	rule, source, _ := strings.Cut(rule, " from ")
	state, port, _ := strings.Cut(rule, " ")
	inputs := rigInputs{"state": state, "port": port, "source": source, "check": r.check}

	got := r.run(r.t.Context(), document.ActionPort, inputs, func(t *runcmd.Task) {
		t.Association = association
		t.PortRules = func() []string { return declared }
	})
	if got.State != fleet.Success {
		r.t.Fatalf("%s: got %+v, want success", rule, got)
	}
	return got.stdout
}

// apply runs all steps of an association, and returns their report.
func (r *portRig) apply(association string, rules ...string) (report string) {
	r.t.Helper()
	for _, rule := range rules {
		report += r.step(association, rule, rules)
	}
	return report
}

func (r *portRig) wantRules(want ...string) {
	r.t.Helper()
	var got []string
	for _, f := range r.firewall.Rules {
		name, _, _ := strings.Cut(strings.TrimPrefix(f.Name, "fleet: "), " #")
		got = append(got, name)
	}
	slices.Sort(got)
	slices.Sort(want)
	if got = slices.Compact(got); !slices.Equal(got, want) {
		r.t.Errorf("the firewall has %q, want %q", got, want)
	}
}

const (
	closedToAll = "closed 22/tcp"
	openToA     = "open 22/tcp from 10.1.0.0/16"
	openToB     = "open 22/tcp from 10.2.0.0/16"
	openToC     = "open 22/tcp from 10.3.0.0/16"
)

// One source in a list of an association is edited. A check predicts the removal of the old rule.
func TestAssociationReplacesItsRule(t *testing.T) {
	r := newPortRig(t)
	r.apply("ssh", openToA, openToC, closedToAll)

	r.check = true
	predicted := r.apply("ssh", openToB, openToC, closedToAll)
	r.wantRules(openToA, openToC, closedToAll)
	r.check = false
	report := r.apply("ssh", openToB, openToC, closedToAll)

	r.wantRules(openToB, openToC, closedToAll)
	if !strings.Contains(predicted, openToA) || !strings.Contains(report, openToA) {
		t.Errorf("the check reported %q, and the run %q; want both to name %q", predicted, report, openToA)
	}
	if again := r.apply("ssh", openToB, openToC, closedToAll); strings.Count(again, "unchanged: ") != 3 {
		t.Errorf("the next run reported %q, want three unchanged steps", again)
	}
}

func TestCommandsAddUp(t *testing.T) {
	r := newPortRig(t)

	r.apply("", openToA)
	r.apply("", openToB)

	r.wantRules(openToA, openToB)
}

// A rule that someone else asked for too outlasts the edit, and the result says so.
func TestSharedRuleStays(t *testing.T) {
	for other, want := range map[string]string{"": "a command", "backup": "association backup"} {
		r := newPortRig(t)
		r.apply(other, openToA)
		r.apply("ssh", openToA)

		report := r.apply("ssh", openToB)

		r.wantRules(openToA, openToB)
		if !strings.Contains(report, want) {
			t.Errorf("got the report %q, want it to name %s", report, want)
		}
	}
}

// A command has closed a port, and an edit of an association drops its source by mistake. Correcting
// the edit will not close the port again, so the step warns.
func TestOverriddenRuleIsNamed(t *testing.T) {
	r := newPortRig(t)
	r.apply("", closedToAll)
	r.apply("ssh", openToA)

	got := r.run(t.Context(), document.ActionPort, rigInputs{"port": "22"}, func(t *runcmd.Task) {
		t.Association = "ssh"
		t.PortRules = func() []string { return []string{"open 22/tcp"} }
	})

	if want := `overrides the rule "closed 22/tcp", which a command set`; !strings.Contains(got.stderr, want) {
		t.Errorf("got the warnings %q, want %q", got.stderr, want)
	}
}

// The last of two associations that gives up a rule removes it.
func TestLastOwnerRemovesRule(t *testing.T) {
	r := newPortRig(t)
	r.apply("ssh", openToA)
	r.apply("backup", openToA)

	r.apply("ssh", openToB)
	r.apply("backup", openToC)

	r.wantRules(openToB, openToC)
}

// A command's rule that was reversed long ago does not protect an association's.
func TestReversedRuleHasNoOwner(t *testing.T) {
	r := newPortRig(t)
	r.apply("", openToA)
	r.apply("", "closed 22/tcp from 10.1.0.0/16")
	r.apply("ssh", openToA)

	r.apply("ssh", openToB)

	r.wantRules(openToB)
}

// The new rule splits the old range, whose remains must go too.
func TestSplitRangeIsReplaced(t *testing.T) {
	r := newPortRig(t)
	r.apply("apps", "open 20-25/tcp from 10.1.0.0/16")

	r.apply("apps", "closed 22/tcp from 10.1.0.0/16")

	r.wantRules("closed 22/tcp from 10.1.0.0/16")
}

// Only the last step runs, as if the first had failed. Without its replacement, the old rule stays.
func TestRuleStaysUntilReplaced(t *testing.T) {
	r := newPortRig(t)
	r.apply("ssh", openToA, closedToAll)

	r.step("ssh", closedToAll, []string{openToB, closedToAll})

	r.wantRules(openToA, closedToAll)
}

// A step in a document from a file is not among the declared ones. Its rule must not come and go.
func TestUndeclaredRuleStays(t *testing.T) {
	r := newPortRig(t)

	r.step("ssh", openToA, []string{closedToAll})
	r.apply("ssh", closedToAll)

	r.wantRules(openToA, closedToAll)
}

// Release 0.5.0 kept no record. The first run after the upgrade records the rule that it finds in place.
func TestRuleOfEarlierReleaseIsReplaced(t *testing.T) {
	r := newPortRig(t)
	r.apply("ssh", openToA)
	r.must(os.Remove(r.File("port-owners.json")))
	r.apply("ssh", openToA)

	r.apply("ssh", openToB)

	r.wantRules(openToB)
}

// A run without changes does not write the record.
func TestUnchangedPortWritesNothing(t *testing.T) {
	r := newPortRig(t)
	r.apply("ssh", openToA, closedToAll)
	before, err := os.Stat(r.File("port-owners.json"))
	r.must(err)

	r.apply("ssh", openToA, closedToAll)

	after, err := os.Stat(r.File("port-owners.json"))
	r.must(err)
	if !os.SameFile(before, after) || !after.ModTime().Equal(before.ModTime()) {
		t.Errorf("the record was written at %s, want only at %s", after.ModTime(), before.ModTime())
	}
}
