package ssmimport

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
	"fleet/node/operator/folders"
	"fleet/node/spec/folder"
)

// These have the shapes of the responses in SSM's service model.
const (
	baseline     = `{"BaselineId": "pb-1", "Name": "ours", "OperatingSystem": "DEBIAN", "RejectedPatches": ["nginx"], "Sources": []}`
	baselineList = `{"BaselineIdentities": [{"BaselineId": "pb-1", "BaselineName": "ours", "DefaultBaseline": true}]}`
	groupList    = `{"Mappings": [{"PatchGroup": "lab", "BaselineIdentity": {"BaselineId": "pb-2", "BaselineName": "AWS-DebianDefaultPatchBaseline"}}]}`

	nightly    = `{"WindowId": "mw-1", "Name": "nightly", "Schedule": "rate(1 day)", "Duration": 2, "Cutoff": 1, "CreatedDate": "2026-01-01T00:00:00Z"}`
	targetList = `{"Targets": [{"WindowId": "mw-1", "WindowTargetId": "t", "Name": "web", "Targets": [{"Key": "tag:Patch Group", "Values": ["web"]}]}]}`
	taskList   = `{"Tasks": [{"WindowId": "mw-1", "WindowTaskId": "1", "Name": "patch", "Type": "RUN_COMMAND"}]}`
	lambdaTask = `{"WindowId": "mw-1", "WindowTaskId": "2", "Name": "drain", "TaskType": "LAMBDA", "TaskArn": "drain"}`
	patchTask  = `{"WindowId": "mw-1", "WindowTaskId": "1", "Name": "patch", "TaskType": "RUN_COMMAND", "TaskArn": "AWS-RunPatchBaseline",
		"Targets": [{"Key": "WindowTargetIds", "Values": ["t"]}], "MaxConcurrency": "2", "MaxErrors": "1",
		"TaskInvocationParameters": {"RunCommand": {"Parameters": {"Operation": ["Install"]}}}}`

	tidy     = `{"schemaVersion": "2.2", "mainSteps": [{"action": "aws:runShellScript", "name": "a", "inputs": {"runCommand": ["true"]}}]}`
	runsJob1 = `{"schemaVersion": "2.2", "description": "Größe", "mainSteps": [{"action": "aws:runDocument", "name": "a", ` +
		`"inputs": {"documentType": "SSMDocument", "documentPath": "Job:1"}}]}`
	pythonInputs   = "Runtime: python3.11\n      Handler: run\n      Script: 'def run(event, context): pass'"
	bucket         = `"OutputLocation": {"S3Location": {"OutputS3BucketName": "logs"}}`
	debianBaseline = `{"BaselineId": "pb-3", "Name": "debian", "OperatingSystem": "DEBIAN",
		"ApprovalRules": {"PatchRules": [{"ApproveAfterDays": 7, "PatchFilterGroup": {"PatchFilters": [{"Key": "PRIORITY", "Values": ["*"]}]}}]},
		"Sources": [{"Name": "mirror", "Products": ["Debian12"], "Configuration": "deb https://mirror.example.com/debian bookworm main"}]}`

	calendar = "BEGIN:VCALENDAR\nBEGIN:VEVENT\nDTSTART:20301224T000000Z\nDTEND:20301227T000000Z\nEND:VEVENT\nEND:VCALENDAR\n"
)

var now = time.Date(2030, time.January, 1, 0, 0, 0, 0, time.UTC)

func documentOutput(name, documentType, content string) string {
	return fmt.Sprintf(`{"Name": %q, "DocumentType": %q, "Content": %q}`, name, documentType, content)
}

func script(command string) string { return strings.Replace(tidy, `"true"`, strconv.Quote(command), 1) }

func jobVersion(n int) string {
	return fmt.Sprintf(`{"Name": "Job", "DocumentType": "Command", "DocumentVersion": "%d", "Content": %q}`, n, script(fmt.Sprint("echo ", n)))
}

// withJob adds three versions of the document Job to an export.
func withJob(files ...string) []string {
	const described = `{"Document": {"Name": "Job", "DefaultVersion": "2", "LatestVersion": "3"}}`
	return append(files, described, jobVersion(1), jobVersion(2), jobVersion(3))
}

func runbookOutput(name, action, inputs string) string {
	content := fmt.Sprintf("schemaVersion: '0.3'\nmainSteps:\n  - name: a\n    action: %s\n    inputs:\n      %s\n", action, inputs)
	return documentOutput(name, "Automation", content)
}

func parameterOutput(value string) string {
	return fmt.Sprintf(`{"Parameters": [{"Name": "/app/url", "Type": "String", "Value": %q, "Version": 5}]}`, value)
}

func associationOutput(fields string) string {
	return `{"AssociationDescription": {"AssociationId": "1", "AssociationName": "daily", "Date": "2026-01-01T00:00:00Z",
		"Targets": [{"Key": "InstanceIds", "Values": ["*"]}], ` + fields + `}}`
}

var accounts = []struct {
	name  string
	files []string
	want  []string // in the definitions
	left  string   // in the only note; empty if nothing is left out
}{
	{"default baseline", []string{baseline, baselineList}, []string{`"DefaultBaseline": true`, "nginx"}, ""},
	{"listed baseline", []string{baselineList}, nil, "the baseline ours: the export only lists it"},
	{"group of a predefined baseline", []string{groupList}, []string{"copy-of-AWS-DebianDefaultPatchBaseline", `"lab"`}, ""},

	{"window", []string{nightly, targetList, taskList, patchTask}, []string{"Patch: Install", "PatchGroup=web"}, ""},
	{"unsupported task", []string{nightly, targetList, patchTask, lambdaTask}, []string{"Paused: true", "Patch: Install"}, "task type LAMBDA"},
	{"listed task", []string{nightly, targetList, taskList}, []string{"Paused: true"}, "the task patch of the window nightly"},
	{"missing target", []string{nightly, patchTask}, []string{"Paused: true"}, "its target t was not imported"},
	{"missing window", []string{targetList, patchTask}, nil, "the window mw-1"},

	{
		"association",
		[]string{documentOutput("tidy", "Command", tidy), associationOutput(`"Name": "tidy", "LastExecutionDate": 1893450000.5`)},
		[]string{"Document tidy", "Document: tidy\n", "Mode: ssm", "2029-12-31T22:20:00Z"}, "",
	},
	{"missing document", []string{associationOutput(`"Name": "tidy"`)}, nil, "its document tidy is not in the export"},
	{"absent stock document", []string{associationOutput(`"Name": "AWS-ConfigureDocker"`)}, nil, "does not include"},
	{"gated association", []string{associationOutput(`"Name": "AWS-Noop", "CalendarNames": ["a"]`)}, nil, "CalendarNames"},
	{"omitted field", []string{associationOutput(`"Name": "AWS-Noop", "Duration": 2`)}, []string{"AWS-Noop"}, ""},
	{"bucket", []string{associationOutput(`"Name": "AWS-Noop", ` + bucket)}, []string{"OutputS3BucketName: logs"}, ""},

	// Versions. In the source, version 2 of Job is the default, and 3 is the newest.
	{"newest version", withJob(associationOutput(`"Name": "Job", "DocumentVersion": "$LATEST"`)), []string{"Document: Job-v3\n", "echo 3"}, ""},
	{"old version", withJob(associationOutput(`"Name": "Job", "DocumentVersion": "1"`)), []string{"Document: Job-v1\n", "echo 1"}, ""},
	{"default by number", withJob(associationOutput(`"Name": "Job", "DocumentVersion": "2"`)), []string{"Document: Job\n", "echo 2"}, ""},
	{"missing version", withJob(associationOutput(`"Name": "Job", "DocumentVersion": "7"`)), []string{"echo 2"}, "version 7 is not in the export"},
	{"export of 0.5.0", []string{jobVersion(2), associationOutput(`"Name": "Job", "DocumentVersion": "$LATEST"`)}, []string{"echo 2"}, "newest"},
	{
		"version in a step",
		withJob(runbookOutput("Outer", "aws:runCommand", "DocumentName: Job # why\n      DocumentVersion: 1\n      InstanceIds: [web1]")),
		[]string{`DocumentName: "Job-v1" # why`, `DocumentVersion: "$DEFAULT"`, "echo 1"}, "",
	},
	{
		"version in a nested document", withJob(documentOutput("Outer", "Command", runsJob1)),
		[]string{`"description": "Größe", `, `"documentPath": "Job-v1"}`, "echo 1"}, "",
	},
	{
		"version from a parameter",
		withJob(runbookOutput("Outer", "aws:runCommand", "DocumentName: Job\n      DocumentVersion: '{{ssm:/v}}'\n      InstanceIds: [web1]")),
		[]string{"echo 2"}, "other numbers",
	},
	{
		"version of a stored parameter",
		[]string{parameterOutput("new"), documentOutput("Job", "Command", script("echo {{ssm:/app/url:1}}")), associationOutput(`"Name": "Job"`)},
		[]string{"Document Job"}, "/app/url:1",
	},

	// Each of these would keep the folder from being applied.
	{"expired window", []string{strings.Replace(nightly, `"Cutoff"`, `"EndDate": "2029-01-01T00:00:00Z", "Cutoff"`, 1)}, nil, "never run"},
	{"past window", []string{strings.Replace(nightly, "rate(1 day)", "at(2029-01-01T02:00:00)", 1)}, nil, "never run"},
	{"tag value with a comma", []string{nightly, strings.Replace(targetList, `["web"]`, `["a,b"]`, 1), patchTask}, nil, "a,b"},
	{"non-ASCII tag value", []string{nightly, strings.Replace(targetList, `["web"]`, `["München"]`, 1), patchTask}, nil, "München"},
	{"instance ID", []string{strings.Replace(associationOutput(`"Name": "AWS-Noop"`), `"*"`, `"i-0123456789abcdef0"`, 1)}, nil, "i-0123"},
	{"missing child", []string{runbookOutput("Outer", "aws:executeAutomation", "DocumentName: Inner")}, nil, "runbook Inner"},
	{"script without a host", []string{runbookOutput("Outer", "aws:executeScript", pythonInputs)}, nil, "script-host"},
	{"unknown parameter", withJob(associationOutput(`"Name": "Job", "Parameters": {"Old": ["x"]}`)), []string{"echo 2"}, "Old"},
	{
		"installation that is cancelled",
		[]string{nightly, targetList, strings.Replace(patchTask, `"MaxErrors"`, `"CutoffBehavior": "CANCEL_TASK", "MaxErrors"`, 1)},
		nil, "CutoffBehavior",
	},

	{"reserved name", []string{strings.Replace(baseline, `"ours"`, `"amazon-linux"`, 1)}, []string{"Baseline _amazon-linux"}, ""},
	{"repositories and delays", []string{debianBaseline}, []string{`"ApproveAfterDays": 0`}, ""},

	{"calendar", []string{documentOutput("holidays", "ChangeCalendar", calendar)}, []string{"Freeze holidays", "2030-12-24"}, ""},
	{"package", []string{documentOutput("agent", "Package", "{}")}, nil, "the package agent"},
	{"empty listings", []string{`{"Tasks": []}`, `{"Targets": []}`, `{"Mappings": []}`}, nil, ""},
}

// convertFiles reads and converts an export for the folder dir.
func convertFiles(dir string, files ...string) (*Account, *folder.Import, error) {
	im := new(folder.Import)
	account, err := New(im, dir, now)
	if err != nil {
		return nil, nil, err
	}
	for i, text := range files {
		im.File(fmt.Sprint(i, ".json"), []byte(text))
	}
	return account, im, account.Convert()
}

// importInto imports an export as the CLI does.
func importInto(t *testing.T, dir string, files ...string) *Summary {
	t.Helper()
	account, im, err := convertFiles(dir, files...)
	testcheck.NoError(t, err)
	edit, err := folders.PlanImport(im, dir)
	testcheck.NoError(t, err)

	account.Merge(edit)
	_, err = edit.Folder.Write(edit.Items, edit.Remove)
	testcheck.NoError(t, err)
	testcheck.NoError(t, account.Save())
	return account.Summary()
}

// folderText returns the key and content of each definition that "fleet apply" would read.
func folderText(t *testing.T, dir string) string {
	t.Helper()
	items, err := folder.Read(dir)
	testcheck.NoError(t, err)

	var text strings.Builder
	for _, item := range items {
		fmt.Fprintf(&text, "%s\n%s", item.Key(), item.Content)
	}
	return text.String()
}

// planImport returns the text of all definitions, and the notes about what was left out.
func planImport(t *testing.T, files []string) (string, []folder.Note) {
	t.Helper()
	dir := t.TempDir()
	left := importInto(t, dir, files...).Left
	return folderText(t, dir), left[:len(left)-1] // the last note is in every summary
}

func wantIn(t *testing.T, what string, got any, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(fmt.Sprint(got), part) {
			t.Errorf("%s: got\n%v\nwant it to contain %q", what, got, part)
		}
	}
}

// In SSM's service model, only PatchBaselineIdentity has DefaultBaseline, and only
// GetMaintenanceWindowTaskResult has a task's TaskInvocationParameters.
func TestConvert(t *testing.T) {
	for _, test := range accounts {
		t.Run(test.name, func(t *testing.T) {
			got, left := planImport(t, test.files)
			for _, want := range test.want {
				if !strings.Contains(got, want) {
					t.Errorf("%q is missing from:\n%s", want, got)
				}
			}
			if test.want == nil && got != "" {
				t.Errorf("unexpected definitions:\n%s", got)
			}

			wantNotes := 0
			if test.left != "" {
				wantNotes = 1
			}
			if len(left) != wantNotes || !strings.Contains(fmt.Sprint(left), test.left) {
				t.Errorf("left out %q, want %q", left, test.left)
			}

			reversed := slices.Clone(test.files)
			slices.Reverse(reversed)
			if again, _ := planImport(t, reversed); again != got {
				t.Errorf("the order of the files matters:\n%s", again)
			}
		})
	}
}

// A window's next run must be the one that SSM has announced, however long ago that was exported.
func TestNextRunOfAWindow(t *testing.T) {
	const lastRuns = `{"WindowExecutions": [{"WindowId": "mw-1", "StartTime": "2029-12-20T01:30:04.5+00:00"},
		{"WindowId": "mw-1", "StartTime": "2029-12-01T09:00:00+00:00"}]}`
	with := func(fields string) string { return strings.Replace(nightly, `"Cutoff"`, fields+`, "Cutoff"`, 1) }
	cron := strings.NewReplacer("rate(1 day)", "cron(0 2 * * ? *)")

	for name, test := range map[string]struct {
		files []string
		want  string // in the run, or else in a difference
	}{
		"rate":           {[]string{with(`"NextExecutionTime": "2030-01-01T01:30Z"`)}, "2030-01-01 01:30:00"},
		"old export":     {[]string{with(`"NextExecutionTime": "2029-12-24T01:30Z"`)}, "2030-01-01 01:30:00"},
		"moved since":    {[]string{with(`"StartDate": "2029-01-01T09:00:00Z", "NextExecutionTime": "2030-01-01T01:30Z"`)}, "2030-01-01 01:30:00"},
		"disabled":       {[]string{with(`"Enabled": false`), lastRuns}, "2030-01-01 01:30:00 +0000 UTC paused"},
		"no evidence":    {[]string{with(`"Enabled": false`)}, "counts from when you apply"},
		"cron disagrees": {[]string{cron.Replace(with(`"NextExecutionTime": "2030-01-01T03:00Z"`))}, "SSM's next run is at 2030-01-01 03:00"},
		"in a freeze": {
			[]string{with(`"StartDate": "2030-12-25T01:30Z"`), documentOutput("holidays", "ChangeCalendar", calendar)},
			"skipped by the freeze holidays",
		},
	} {
		t.Run(name, func(t *testing.T) {
			summary := importInto(t, t.TempDir(), test.files...)

			wantIn(t, "runs and differences", fmt.Sprint(summary.Runs, summary.Different), test.want)
		})
	}
}

// The summary has the warnings that the gateway gives for the same objects, and only the rest counts as the same.
func TestDifferencesComeFromTheGateway(t *testing.T) {
	withParameter := strings.Replace(script("mkdir {{ Dir }}"), `"mainSteps"`, `"parameters": {"Dir": {"type": "String"}}, "mainSteps"`, 1)
	files := []string{
		documentOutput("Job", "Command", withParameter), associationOutput(`"Name": "Job", "Duration": 2, "Parameters": {"Dir": ["bk-$(date +%F)"]}`),
		nightly, targetList, strings.Replace(patchTask, `"MaxErrors"`, `"ServiceRoleArn": "arn:aws:iam::1:role/x", "MaxErrors"`, 1),
		debianBaseline,
	}

	summary := importInto(t, t.TempDir(), files...)

	wantIn(t, "differences", summary.Different, "the value of {{ Dir }}", "Duration", "ServiceRoleArn", "reboots", "Sources", "ApproveAfterDays")
	if want := []string{"documents: Job"}; !slices.Equal(summary.Same, want) {
		t.Errorf("the same as in SSM: got %q, want %q", summary.Same, want)
	}
}

// No imported job selects a version here, but a script can. It would get other content than in SSM.
func TestVersionNumbersAreADifference(t *testing.T) {
	for name, test := range map[string]struct {
		files []string
		want  string // in a difference of the document Job
	}{
		"several versions":     {withJob(), "only the default version"},
		"export of 0.5.0":      {[]string{jobVersion(2)}, "only the default version"},
		"version of a value":   {[]string{documentOutput("Job", "Command", script("echo {{ssm:/app/url:1}}"))}, "parameter /app/url:1,"},
		"label of a value":     {[]string{documentOutput("Job", "Command", script("echo {{ ssm:/app/url:prod }}"))}, "parameter /app/url:prod,"},
		"one version of a job": {[]string{strings.Replace(jobVersion(1), "echo 1", "echo {{ssm:/app/url}}", 1)}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			summary := importInto(t, t.TempDir(), test.files...)

			wantIn(t, "differences", summary.Different, test.want)
			if got, want := slices.Contains(summary.Same, "documents: Job"), test.want == ""; got != want {
				t.Errorf("the same as in SSM: got %v, want %v; the differences are %v", got, want, summary.Different)
			}
		})
	}
}

func TestDefaultsOfTwoRegionsConflict(t *testing.T) {
	otherRegion := strings.NewReplacer("pb-1", "pb-9")
	_, _, err := convertFiles(t.TempDir(), baseline, baselineList, otherRegion.Replace(baseline), otherRegion.Replace(baselineList))
	if err == nil {
		t.Error("two default baselines for one system were imported")
	}
}

func FuzzConvert(f *testing.F) {
	const separator = "\x00"
	for _, account := range accounts {
		f.Add(strings.Join(account.files, separator))
	}
	f.Fuzz(func(t *testing.T, files string) {
		_, im, err := convertFiles("", strings.Split(files, separator)...)
		if err != nil {
			return
		}
		for _, note := range im.Left {
			if note.Next == "" {
				t.Errorf("%q has no next step", note.Text)
			}
		}
	})
}
