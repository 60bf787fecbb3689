package ssmimport

import (
	"fmt"
	"slices"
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
	calendar = "BEGIN:VCALENDAR\nBEGIN:VEVENT\nDTSTART:20301224T000000Z\nDTEND:20301227T000000Z\nEND:VEVENT\nEND:VCALENDAR\n"
)

var now = time.Date(2030, time.January, 1, 0, 0, 0, 0, time.UTC)

func documentOutput(name, documentType, content string) string {
	return fmt.Sprintf(`{"Name": %q, "DocumentType": %q, "Content": %q}`, name, documentType, content)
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
		[]string{documentOutput("tidy", "Command", tidy), associationOutput(`"Name": "tidy", "DocumentVersion": "7"`)},
		[]string{"Document tidy", "Document: tidy\n", "Mode: ssm"}, "",
	},
	{"missing document", []string{associationOutput(`"Name": "tidy"`)}, nil, "its document tidy is not in the export"},
	{"absent stock document", []string{associationOutput(`"Name": "AWS-ConfigureDocker"`)}, nil, "does not include"},
	{"gated association", []string{associationOutput(`"Name": "AWS-Noop", "CalendarNames": ["a"]`)}, nil, "CalendarNames"},
	{"omitted field", []string{associationOutput(`"Name": "AWS-Noop", "Duration": 2`)}, []string{"AWS-Noop"}, "Duration of"},

	{"calendar", []string{documentOutput("holidays", "ChangeCalendar", calendar)}, []string{"Freeze holidays", "2030-12-24"}, ""},
	{"package", []string{documentOutput("agent", "Package", "{}")}, nil, "the package agent"},
	{"empty listings", []string{`{"Tasks": []}`, `{"Targets": []}`, `{"Mappings": []}`}, nil, ""},
}

func importFiles(files ...string) (*folder.Import, error) {
	im := new(folder.Import)
	account := New(im)
	for i, text := range files {
		im.File(fmt.Sprint(i, ".json"), []byte(text))
	}
	return im, account.Convert(now)
}

// planImport returns the text of all definitions, and the notes about what was left out.
func planImport(t *testing.T, files []string) (string, []folder.Note) {
	t.Helper()
	im, err := importFiles(files...)
	testcheck.NoError(t, err)
	edit, err := folders.PlanImport(im, t.TempDir())
	testcheck.NoError(t, err)

	var text strings.Builder
	for _, item := range edit.Items {
		fmt.Fprintf(&text, "%s\n%s", item.Key(), item.Content)
	}
	return text.String(), im.Left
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

func TestDefaultsOfTwoRegionsConflict(t *testing.T) {
	otherRegion := strings.NewReplacer("pb-1", "pb-9")
	_, err := importFiles(baseline, baselineList, otherRegion.Replace(baseline), otherRegion.Replace(baselineList))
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
		im, err := importFiles(strings.Split(files, separator)...)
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
