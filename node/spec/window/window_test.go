package window

import (
	"bytes"
	"flag"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
)

var update = flag.Bool("update", false, "rewrite the golden files")

// sampleWindow sets every field.
func sampleWindow() *fleet.Window {
	return &fleet.Window{
		Description: "Patch <prod> & check", Schedule: "cron(0 2 ? * TUE#2 *)", ScheduleTimezone: "Europe/Berlin", ScheduleOffset: 5,
		StartDate: "2027-01-01", EndDate: "2027-12-31", Duration: "3h", Cutoff: "1h",
		Targets: []fleet.WindowTarget{
			{Name: "prod", Labels: []fleet.LabelFilter{{Key: "env", Values: []string{"prod"}}}, Without: []fleet.LabelFilter{{Key: "hold"}}},
			{Name: "rest", All: true, Exclude: []string{"db1"}, ExcludeIds: []fleet.NodeID{"mi-0123456789abcdef0"}},
		},
		Tasks: []fleet.WindowTask{{
			Name: "patch", Patch: fleet.PatchInstall, Baseline: "security", Targets: []fleet.WindowTarget{{Name: "prod"}},
			MaxConcurrency: "2", MaxErrors: "10%", Canary: 1, DeliverWithin: "30m", StopOnFailure: true,
		}, {
			Name: "check", Priority: 1, Script: "systemctl is-active app\n", RunAs: "app", CutoffBehavior: fleet.CancelTask,
			CanaryHosts: &fleet.WindowTarget{Nodes: []string{"web1"}, InstanceIds: []fleet.NodeID{"mi-0123456789abcdef1"}},
		}, {
			Name: "pinned", Priority: 2, Document: "Report:3", Parameters: map[string][]string{"To": {"ops"}, "Level": {"{{ssm:/level}}"}},
			Pinned: map[string]fleet.DocumentPin{"Report:3": {Version: 3, SHA256: strings.Repeat("ab", 32)}},
		}, {
			Name: "following", Priority: 2, Document: "Cleanup", FollowDocuments: true,
		}},
	}
}

// checkStored compares a value's stored form with its golden file, and checks that damaged
// forms are rejected. A changed form would make every put create a new version.
func checkStored[T fleet.Window | fleet.Freeze](t *testing.T, file string, v *T, parse func([]byte) (*T, error)) {
	content, err := Encode(v)
	if err == nil && *update {
		err = os.WriteFile("testdata/"+file, content, 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
	golden, err := os.ReadFile("testdata/" + file)
	if err != nil || !bytes.Equal(content, golden) {
		t.Fatalf("got %s\nwant %s (%v)", content, golden, err)
	}
	parsed, err := parse(golden)
	if err != nil {
		t.Fatal(err)
	}
	if again, err := Encode(parsed); err != nil || !bytes.Equal(again, golden) {
		t.Errorf("after parsing: %s, %v", again, err)
	}
	text := string(golden)
	for name, damaged := range map[string]string{
		"empty": "", "truncated": text[:len(text)-1], "two values": text + text, "a list": "[" + text + "]",
		"unknown key": `{"Later":1,` + text[1:], "duplicate key": `{"Description":"x",` + text[1:],
	} {
		if _, err := parse([]byte(damaged)); fleet.KindOf(err) != fleet.Invalid {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := parse([]byte(text + strings.Repeat(" ", document.MaxContent))); fleet.KindOf(err) != fleet.TooLarge {
		t.Errorf("oversized: %v", err)
	}
}

// fuzzStored checks that errors are classified, and that what is accepted can be stored again.
func fuzzStored[T fleet.Window | fleet.Freeze](f *testing.F, seed *T, parse func([]byte) (*T, error), uses ...func(*testing.T, *T)) {
	content, err := Encode(seed)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(content)
	f.Fuzz(func(t *testing.T, content []byte) {
		v, err := parse(content)
		if err != nil {
			if kind := fleet.KindOf(err); kind != fleet.Invalid && kind != fleet.TooLarge {
				t.Fatal(err)
			}
			return
		}
		for _, use := range uses {
			use(t, v)
		}
		first, err := Encode(v)
		if err != nil {
			t.Fatal(err)
		}
		if len(first) > document.MaxContent { // escapes can make it longer
			return
		}
		if v, err = parse(first); err != nil {
			t.Fatal(err)
		}
		if second, err := Encode(v); err != nil || !bytes.Equal(first, second) {
			t.Fatalf("%s became %s, %v", first, second, err)
		}
	})
}

func TestStoredWindow(t *testing.T) { checkStored(t, "window.json", sampleWindow(), Parse) }

func FuzzParse(f *testing.F) {
	fuzzStored(f, sampleWindow(), Parse, func(t *testing.T, w *fleet.Window) {
		if StartWithin(w) <= 0 {
			t.Fatal("no task could start")
		}
		for i := range w.Tasks {
			if len(TargetsOf(w, &w.Tasks[i])) == 0 {
				t.Fatal("a task has no targets")
			}
		}
	})
}

func TestBadFields(t *testing.T) {
	type W = fleet.Window
	for _, c := range []struct {
		field, want string
		change      func(*W)
	}{
		{"Duration", "from 1m to 24h", func(w *W) { w.Duration = "" }},
		{"Duration", `"3"`, func(w *W) { w.Duration = "3" }},
		{"Duration", `"59s"`, func(w *W) { w.Duration = "59s" }},
		{"Duration", `"24h1s"`, func(w *W) { w.Duration = "24h1s" }},
		{"Cutoff", `"-1m"`, func(w *W) { w.Cutoff = "-1m" }},
		{"Cutoff", "shorter than the duration", func(w *W) { w.Cutoff = "180m" }},
		{"Description", "exceed", func(w *W) { w.Description = strings.Repeat("x", maxDescription+1) }},
		{"Tasks", "exceed", func(w *W) { w.Tasks = make([]fleet.WindowTask, MaxTasks+1) }},
		{"Tasks", "two tasks are named patch", func(w *W) { w.Tasks[1].Name = "patch" }},
		{"Targets", "exceed", func(w *W) { w.Targets = make([]fleet.WindowTarget, MaxTargets+1) }},
		{"Targets", "two targets are named", func(w *W) { w.Targets[1].Name = "prod" }},
		{"Targets", "invalid name", func(w *W) { w.Targets[1].Name = "a b" }},
		{"Targets", "requires All, Labels or Nodes", func(w *W) { w.Targets[1].All = false }},
		{"Targets", "db1", func(w *W) { w.Targets[1].ExcludeIds[0] = "db1" }},
		{"Targets", "a b", func(w *W) { w.Targets[0].Without[0].Key = "a b" }},
		{"task 2: Name", "invalid name", func(w *W) { w.Tasks[1].Name = "" }},
		{"task 2: Name", "invalid name", func(w *W) { w.Tasks[1].Name = "-x" }},
		{"task patch", "exactly one", func(w *W) { w.Tasks[0].Script = "true" }},
		{"task check", "exactly one", func(w *W) { w.Tasks[1].Script = " \n" }},
		{"task patch: Patch", "Scan or Install", func(w *W) { w.Tasks[0].Patch = "Upgrade" }},
		{"task patch: Parameters", "Operation", func(w *W) { w.Tasks[0].Parameters = map[string][]string{"Operation": {"Scan"}} }},
		{"task check: Parameters", "commands", func(w *W) { w.Tasks[1].Parameters = map[string][]string{"commands": {"id"}} }},
		{"task pinned: Document", "cannot run unattended", func(w *W) { w.Tasks[2].Document = "Fleet-Session" }},
		{"task pinned: Document", "cannot run unattended", func(w *W) { w.Tasks[2].Document = "Fleet-Upgrade:1" }},
		{"task pinned: FollowDocuments", "exclude each other", func(w *W) { w.Tasks[2].FollowDocuments = true }},
		{"task check: FollowDocuments", "require a Document", func(w *W) { w.Tasks[1].FollowDocuments = true }},
		{"task check: Baseline", "requires Patch", func(w *W) { w.Tasks[1].Baseline = "security" }},
		{"task patch: Priority", "negative", func(w *W) { w.Tasks[0].Priority = -1 }},
		{"task patch: Canary", "positive", func(w *W) { w.Tasks[0].Canary = -1 }},
		{"task check: Canary", "either", func(w *W) { w.Tasks[1].Canary = 1 }},
		{"task check: CanaryHosts", "InstanceIds", func(w *W) { w.Tasks[1].CanaryHosts.InstanceIds = nil }},
		{"task patch: CutoffBehavior", "CANCEL_TASK", func(w *W) { w.Tasks[0].CutoffBehavior = "kill" }},
		{"task patch: DeliverWithin", "from 30s", func(w *W) { w.Tasks[0].DeliverWithin = "29s" }},
		{"task patch: MaxConcurrency", "0", func(w *W) { w.Tasks[0].MaxConcurrency = "0" }},
		{"task patch: MaxErrors", "101%", func(w *W) { w.Tasks[0].MaxErrors = "101%" }},
		{"task patch: Targets", `no target named "test"`, func(w *W) { w.Tasks[0].Targets[0].Name = "test" }},
		{"Targets", "ExcludeIds", func(w *W) { w.Targets[1].ExcludeIds = nil }},
		{"task patch: Targets", "cannot be narrowed", func(w *W) { w.Tasks[0].Targets[0].Without = []fleet.LabelFilter{{Key: "db"}} }},
		{"task patch: Targets", "selects hosts", func(w *W) { w.Targets, w.Tasks[0].Targets = nil, nil }},
	} {
		w := sampleWindow()
		c.change(w)
		wantField(t, Check(w), c.field, c.want)
	}
}

func TestDerivedValues(t *testing.T) {
	w := sampleWindow()
	if got := StartWithin(w); got != 2*time.Hour {
		t.Errorf("StartWithin: %s", got)
	}
	if waits, skips := Delivery(&w.Tasks[0]), Delivery(&w.Tasks[1]); waits != 30*time.Minute || skips != 0 {
		t.Errorf("Delivery: %s and %s", waits, skips)
	}
	if got := TargetsOf(w, &w.Tasks[0]); !reflect.DeepEqual(got, w.Targets[:1]) || !reflect.DeepEqual(w, sampleWindow()) {
		t.Errorf("a reference resolves to %+v, in %+v", got, w)
	}
	if got := TargetsOf(w, &w.Tasks[1]); !reflect.DeepEqual(got, w.Targets) {
		t.Errorf("the default targets are %+v", got)
	}
	if got := ID("sunday"); got != "mw-b6ac44e3f415a3a84" {
		t.Errorf("ID: %s", got)
	}
}
