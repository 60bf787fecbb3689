//go:build upgrade

package upgrade

import (
	"bytes"
	"encoding/json"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"fleet/node/operator/upgradecheck"
	"fleet/raftfsm/entry"
)

// standingFiles are the documents and runbooks of populateStandingWork.
var standingFiles = map[string]string{
	"motd.yaml": `schemaVersion: "2.2"
parameters: {Path: {type: String}}
mainSteps: [{action: "fleet:file", name: motd, inputs: {path: "{{ Path }}", template: true, content: '{{ param "/shared/motd" }}'}}]
`,
	"issue.yaml": `schemaVersion: "2.2"
parameters: {Path: {type: String}}
mainSteps: [{action: "fleet:file", name: issue, inputs: {path: "{{ Path }}", template: true, content: '{{ param (print "/issue/" .Name) }}'}}]
`,
	"greet.yaml": `schemaVersion: "0.3"
parameters: {Path: {type: String}}
mainSteps: [{name: write, action: "aws:runCommand", inputs: {DocumentName: motd, InstanceIds: [h4], Parameters: {Path: "{{ Path }}"}}}]
`,
	"outer.yaml": `schemaVersion: "0.3"
parameters: {Path: {type: String}}
mainSteps: [{name: inner, action: "aws:executeAutomation", inputs: {DocumentName: greet, RuntimeParameters: {Path: "{{ Path }}"}}}]
`,
	"indirect.yaml": `schemaVersion: "0.3"
mainSteps:
  - {name: one, action: "aws:runCommand", inputs: {DocumentName: AWS-RunShellScript, InstanceIds: [h4], Parameters: {commands: ["echo true"]}}}
  - {name: two, action: "aws:runCommand", inputs: {DocumentName: AWS-RunShellScript, InstanceIds: [h4], Parameters: {commands: ['f() { $1; }; f "{{ one.Output }}"']}}}
`,
}

// populateStandingWork stores work for two service accounts. The role of web has no paths, and that
// of db has others than its templates read. The work of the admin is not affected.
func (w *world) populateStandingWork() {
	for name, content := range standingFiles {
		check(w.t, os.WriteFile(w.path(name), []byte(content), 0o600))
	}

	const window = " --schedule at(2091-03-01T02:00:00) --duration 1h "
	for _, line := range []string{
		"node label h4 role=web",
		"param put /shared/motd hello",
		"param put /issue/h4 welcome",
		"param grant put /shared --label role=web",
		"param grant put /issue --label role=web",
		"document put " + w.path("motd.yaml"),
		"document put " + w.path("issue.yaml"),
		"role put web --may SendCommand --label role=web --description kept",
		"role put db --may SendCommand,DefineParameter --label role=web --path /db",
		"operator add web --role web --service",
		"operator add db --role db --service",
		"operator add narrow --role web --new " + w.path("narrow"),
		"state put motd --owner web --label role=web --document motd Path=" + w.path("by-association"),
		"state put admin --label role=web --document motd Path=" + w.path("by-admin"),
		"window put issue --owner web" + window + "--label role=web --document issue Path=" + w.path("by-window"),
		"runbook put " + w.path("greet.yaml") + " --owner db",
		"runbook put " + w.path("outer.yaml") + " --owner db",
		"runbook put " + w.path("indirect.yaml") + " --owner db",
		"window put greet --owner db" + window + "--runbook greet Path=" + w.path("by-task"),
	} {
		w.mustFleet("previous", strings.Fields(line)...)
	}
}

// planUpgrade runs "fleet upgrade" with this tree's client, and returns the report in its JSON, and its stderr.
func (w *world) planUpgrade(credential, binary string) (report upgradecheck.Report, stderr string) {
	w.t.Helper()
	var messages bytes.Buffer
	cmd := w.command(credential, "this", "upgrade", "--file", binary, "--dry-run", "-o", "json")
	cmd.Stderr = &messages

	out, err := cmd.Output()
	if err != nil {
		w.t.Fatalf("the dry run failed: %v\n%s", err, &messages)
	}
	check(w.t, json.Unmarshal(out, &report))
	return report, messages.String()
}

// hostNotes matches the notes that precede a plan. They follow the hosts' inventories, which are still
// arriving in a new fleet, so they can differ between two plans.
var hostNotes = regexp.MustCompile(`\A(note: .*\n)*`)

// wantStops checks that a report is complete, and lists exactly this work.
func (w *world) wantStops(report upgradecheck.Report, want ...string) {
	w.t.Helper()
	var got []string
	for _, stop := range report.Stops {
		got = append(got, stop.Type+" "+stop.Name)
	}
	slices.Sort(got)
	if !slices.Equal(got, want) || report.NotChecked != nil {
		w.t.Fatalf("got the stops %q and the gaps %v, want %q and none", got, report.NotChecked, want)
	}
}

// A fleet of release 0.4.0 has work that feature level 7 denies. The plan of an upgrade lists it, the
// printed commands fix it on the old voters, and it still runs after the upgrade.
func TestUpgradeListsWhatStops(t *testing.T) {
	t.Parallel()
	this := thisBinary(t)
	w := newWorld(t, map[string]string{"previous": Binary(t, "0.4.0"), "this": this})
	w.populateStandingWork()
	w.mustFleet("previous", "runbook", "run", "indirect")

	// Both the dry run and the real upgrade list the work. The latter then stops at its question.
	denied := []string{"association motd", "runbook greet", "runbook indirect", "runbook outer", "window greet", "window issue"}
	report, printed := w.planUpgrade("credential", this)
	t.Log(printed)
	w.wantStops(report, denied...)
	_, err := w.fleet("this", "upgrade", "--file", this)
	w.wantError("the real upgrade", err, hostNotes.ReplaceAllString(printed, ""))

	// The list depends on the binary's feature level.
	report, _ = w.planUpgrade("credential", Binary(t, "0.5.0"))
	w.wantStops(report, denied...)
	report, _ = w.planUpgrade("credential", w.binaries["previous"])
	w.wantStops(report)

	// An incomplete check is never shown as a clean one.
	for _, gap := range []struct{ credential, binary, want string }{
		{"narrow", this, "you may not read all roles and definitions"},
		{"credential", nextLevelBinary(t), "this client is older than the binary"},
	} {
		_, got := w.planUpgrade(gap.credential, gap.binary)
		if !strings.Contains(got, "not checked whether the upgrade stops standing work: "+gap.want) || strings.Contains(got, "the upgrade stops no") {
			t.Errorf("got the plan:\n%s\nwant it to report that %s", got, gap.want)
		}
	}

	// Type each printed command. Only the script needs an edit.
	for _, fix := range regexp.MustCompile(`: fleet (role put .*)`).FindAllStringSubmatch(printed, -1) {
		w.mustFleet("this", strings.Fields(fix[1])...)
	}
	report, _ = w.planUpgrade("credential", this)
	w.wantStops(report, "runbook indirect")
	w.mustFleet("previous", "access", "check", "db", "DefineParameter", "/db/port")
	if role := w.mustFleet("previous", "role", "show", "web"); !bytes.Contains(role, []byte("kept")) {
		t.Errorf("got the role:\n%s\nwant it to have its description", role)
	}

	for _, h := range w.hosts {
		h.stop()
		h.start("this")
		w.await(h.name+" to hear from the quorum", h.ready)
		w.await(h.name+" to serve clients", func() bool { return h.name == "h4" || h.serves() })
	}
	w.await("the feature level of this version", func() bool { return w.level() == entry.MaxLevel })

	// The fixed work runs, and the voters deny what was still listed.
	check(t, os.Remove(w.path("by-association")))
	for file, line := range map[string]string{
		"by-association": "state run motd",
		"by-window":      "window run issue",
		"by-task":        "window run greet",
		"by-runbook":     "runbook run outer Path=" + w.path("by-runbook"),
	} {
		w.mustFleet("this", strings.Fields(line)...)
		if _, err := os.Stat(w.path(file)); err != nil {
			t.Errorf("fleet %s did not write its file: %v", line, err)
		}
	}
	out, err := w.fleet("this", "runbook", "run", "indirect")
	if err == nil || !strings.Contains(string(out)+err.Error(), "comes from a host") {
		t.Errorf("the listed runbook ended with %v, want a denial:\n%s", err, out)
	}
}

// level8Files are the documents and runbooks of listsWhatLevel8Stops.
var level8Files = map[string]string{
	"quoted.yaml": `schemaVersion: "2.2"
parameters: {Path: {type: String}, Note: {type: String}}
mainSteps: [{action: "fleet:file", name: f, inputs: {path: "{{ Path }}", content: a, verify: 'echo {{ Note }}'}}]
`,
	"nested.yaml": `schemaVersion: "2.2"
parameters: {Path: {type: String}, Note: {type: String}}
mainSteps: [{action: "fleet:file", name: f, inputs: {path: "{{ Path }}", content: a, verify: 'sh -c "echo {{ Note }}"'}}]
`,
	"unlock.yaml": `schemaVersion: "0.3"
mainSteps:
  - name: label
    action: "aws:executeAwsApi"
    inputs: {Service: ssm, Api: AddTagsToResource, ResourceType: ManagedInstance, ResourceId: h2, Tags: [{Key: job, Value: backup}], Temporary: true}
`,
}

// listsWhatLevel8Stops stores work in a fleet of release 0.5.0, checks that the plan of an upgrade lists
// it, and applies the fixes. The returned function checks that it still runs after the upgrade.
func (w *world) listsWhatLevel8Stops() (stillRuns func()) {
	for name, content := range level8Files {
		check(w.t, os.WriteFile(w.path(name), []byte(content), 0o600))
	}
	window := " --schedule at(2091-03-01T02:00:00) --duration 1h --node h2 Path=" + w.path("verified") + " --document "
	for _, line := range []string{
		"param grant put /vault --label job=backup",
		"role put labeler --may AddTagsToResource",
		"operator add labeler --role labeler --service",
		"runbook put " + w.path("unlock.yaml") + " --owner labeler",
		"runbook run unlock",
		"document put " + w.path("quoted.yaml"),
		"document put " + w.path("nested.yaml"),
		"window put plain" + window + "nested Note=word",
		"window put quoted" + window + "quoted Note=a;true",
		"window put nested" + window + "nested Note=a;true",
	} {
		w.mustFleet("previous", strings.Fields(line)...)
	}

	report, printed := w.planUpgrade("credential", thisBinary(w.t))
	w.t.Log(printed)
	w.wantStops(report, "runbook unlock", "window nested")
	if len(report.Changes) != 1 || report.Changes[0].Name != "quoted" {
		w.t.Errorf("got the changes %v, want the window quoted", report.Changes)
	}

	// The old voters accept both fixes.
	for _, fix := range regexp.MustCompile(`fleet ((?:role|operator) put [^&\n]+)`).FindAllStringSubmatch(printed, -1) {
		w.mustFleet("previous", strings.Fields(fix[1])...)
	}
	asCode := strings.Replace(level8Files["nested.yaml"], "Note: {type: String}", "Note: {type: String, interpolationType: text}", 1)
	check(w.t, os.WriteFile(w.path("nested.yaml"), []byte(asCode), 0o600))
	w.mustFleet("previous", "document", "put", w.path("nested.yaml"))
	w.mustFleet("previous", strings.Fields("window put nested"+window+"nested Note=a;true")...)

	report, _ = w.planUpgrade("credential", thisBinary(w.t))
	w.wantStops(report)

	return func() {
		for _, line := range []string{"runbook run unlock", "window run nested", "window run quoted"} {
			w.mustFleet("this", strings.Fields(line)...)
		}
	}
}
