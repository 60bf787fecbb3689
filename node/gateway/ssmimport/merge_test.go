package ssmimport

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
)

const dailyFile = "associations/daily.yaml"

func dailyAt(schedule string) string {
	return associationOutput(`"Name": "AWS-Noop", "ScheduleExpression": "` + schedule + `"`)
}

// edit replaces the first occurrence of a text in a file of the folder.
func edit(t *testing.T, dir, file, old, new string) {
	t.Helper()
	path := filepath.Join(dir, file)
	content, err := os.ReadFile(path)
	testcheck.NoError(t, err)
	wantIn(t, file, string(content), old)
	testcheck.NoError(t, os.WriteFile(path, []byte(strings.Replace(string(content), old, new, 1)), 0o644))
}

func fileText(t *testing.T, dir, file string) string {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(dir, file))
	testcheck.NoError(t, err)
	return string(content)
}

// Nothing changes between two imports, although reading the folder normalizes a document's line ends.
func TestSecondImportFindsNoEdits(t *testing.T) {
	dir := t.TempDir()
	files := []string{
		dailyAt("rate(1 day)"), nightly, targetList, patchTask, baseline, parameterOutput("a\r\nb"),
		documentOutput("tidy", "Command", tidy+"\r\n"), documentOutput("holidays", "ChangeCalendar", calendar),
	}
	importInto(t, dir, files...)
	before := folderText(t, dir)

	summary := importInto(t, dir, files...)

	if notes := append(summary.Edits, summary.Gone...); len(notes) > 0 {
		t.Errorf("got the notes %v, want none", notes)
	}
	if after := folderText(t, dir); after != before {
		t.Errorf("got the folder\n%s\nwant\n%s", after, before)
	}
}

// The user pauses an association and adds a comment, and SSM changes its schedule.
func TestEditsAndChangesAreCombined(t *testing.T) {
	dir := t.TempDir()
	importInto(t, dir, dailyAt("rate(1 day)"))
	edit(t, dir, dailyFile, "Mode:", "# until Monday\nPaused: true\nMode:")

	summary := importInto(t, dir, dailyAt("rate(2 days)"))

	wantIn(t, "the file", fileText(t, dir, dailyFile), "# until Monday\nPaused: true\n", "rate(2 days)")
	wantIn(t, "edits", summary.Edits, "kept your Paused")
}

// Both change the schedule. The user's stays, and the conflict is reported until they take the draft.
func TestConflictKeepsTheEdit(t *testing.T) {
	dir := t.TempDir()
	draft := filepath.Join(dir, "associations/daily.draft")
	importInto(t, dir, dailyAt("rate(1 day)"))
	edit(t, dir, dailyFile, "rate(1 day)", "rate(3 days)")

	for range 2 {
		summary := importInto(t, dir, dailyAt("rate(2 days)"))

		wantIn(t, "the file", fileText(t, dir, dailyFile), "rate(3 days)")
		wantIn(t, "edits", summary.Edits, "also changed in SSM", draft)
	}

	testcheck.NoError(t, os.Rename(draft, filepath.Join(dir, dailyFile)))
	if summary := importInto(t, dir, dailyAt("rate(2 days)")); len(summary.Edits) > 0 {
		t.Errorf("after the draft was taken: got the edits %v, want none", summary.Edits)
	}
}

// An export without values must not make an edited value count as imported, or the next one would replace it.
func TestEditedParameterSurvivesAnExportWithoutValues(t *testing.T) {
	const listing = `{"Parameters": [{"Name": "/app/url", "Type": "String", "Version": 5}]}`
	dir := t.TempDir()
	importInto(t, dir, parameterOutput("theirs"))
	edit(t, dir, "parameters/app.yaml", "theirs", "mine")

	importInto(t, dir, listing)
	importInto(t, dir, parameterOutput("theirs"))

	wantIn(t, "the folder", folderText(t, dir), "mine")
}

// The user deletes one imported file, and SSM deletes another object.
func TestDeletionsOnBothSides(t *testing.T) {
	dir := t.TempDir()
	importInto(t, dir, dailyAt("rate(1 day)"), baseline)
	testcheck.NoError(t, os.Remove(filepath.Join(dir, dailyFile)))

	summary := importInto(t, dir, dailyAt("rate(1 day)"))

	if text := folderText(t, dir); strings.Contains(text, "daily") || !strings.Contains(text, "Baseline ours") {
		t.Errorf("got the folder\n%s\nwant only the baseline", text)
	}
	wantIn(t, "edits", summary.Edits, "you deleted it")
	wantIn(t, "leftovers", summary.Gone, "baseline ours")
}

// A window runs in fleet, so the user disables it in SSM. The next import must not stop it unnoticed.
func TestWindowThatWasSwitchedOver(t *testing.T) {
	dir := t.TempDir()
	disabled := strings.Replace(nightly, `"Cutoff"`, `"Enabled": false, "Cutoff"`, 1)
	importInto(t, dir, nightly, targetList, patchTask)

	summary := importInto(t, dir, disabled, targetList, patchTask)

	wantIn(t, "differences", summary.Different, "this import pauses it")
}

// SSM drops an association's bucket. A file without Destinations would leave it in the fleet.
func TestRemovedBucketIsReported(t *testing.T) {
	dir := t.TempDir()
	importInto(t, dir, associationOutput(`"Name": "AWS-Noop", `+bucket))

	summary := importInto(t, dir, associationOutput(`"Name": "AWS-Noop"`))

	wantIn(t, "differences", summary.Different, "Destinations: {}")
}

// The user replaces an instance ID in a draft. Later imports keep the edited draft, and then the file.
func TestCorrectedDraft(t *testing.T) {
	const id, draft = "i-0123456789abcdef0", "associations/daily.draft"
	byID := strings.NewReplacer(`"*"`, `"`+id+`"`)
	dir := t.TempDir()
	importInto(t, dir, byID.Replace(dailyAt("rate(1 day)")))
	edit(t, dir, draft, id, "web1")

	importInto(t, dir, byID.Replace(dailyAt("rate(1 day)")))
	testcheck.NoError(t, os.Rename(filepath.Join(dir, draft), filepath.Join(dir, dailyFile)))
	importInto(t, dir, byID.Replace(dailyAt("rate(2 days)")))

	wantIn(t, "the file", fileText(t, dir, dailyFile), "web1", "rate(2 days)")
}

// Two associations have one name, and SSM deletes the first. The second must not move into its file.
func TestObjectsKeepTheirNames(t *testing.T) {
	dir := t.TempDir()
	second := strings.Replace(dailyAt("rate(2 days)"), `"AssociationId": "1"`, `"AssociationId": "2"`, 1)
	importInto(t, dir, dailyAt("rate(1 day)"), second)

	summary := importInto(t, dir, second)

	wantIn(t, "the first file", fileText(t, dir, dailyFile), "rate(1 day)")
	wantIn(t, "leftovers", summary.Gone, "association daily}")
}

// SSM replaces its default baseline. With both in the folder, every patch command would fail.
func TestReplacedDefaultBaselineWaitsForTheOldOne(t *testing.T) {
	dir := t.TempDir()
	successor := strings.NewReplacer("pb-1", "pb-9", "ours", "next")
	importInto(t, dir, baseline, baselineList)

	summary := importInto(t, dir, successor.Replace(baseline), successor.Replace(baselineList))

	wantIn(t, "left out", summary.Left, "the baseline next")
	wantIn(t, "leftovers", summary.Gone, "baseline ours")
}

// The user edits the copy of version 3, and SSM then makes that version the default. The job stops
// using the copy, and with it the edit.
func TestEditOfAnUnusedCopyIsReported(t *testing.T) {
	files := withJob(associationOutput(`"Name": "Job", "DocumentVersion": "3"`))
	dir := t.TempDir()
	importInto(t, dir, files...)
	edit(t, dir, "documents/Job-v3.json", "echo 3", "echo mine")
	files[1] = strings.Replace(files[1], `"DefaultVersion": "2"`, `"DefaultVersion": "3"`, 1)

	summary := importInto(t, dir, files...)

	wantIn(t, "edits", summary.Edits, "document Job-v3", "your edit no longer applies", "now use another")
	if len(summary.Gone) > 0 {
		t.Errorf("got the leftovers %v, want no advice to delete the edit", summary.Gone)
	}
}

// An export lists an association, but lacks its details. The job is still wanted.
func TestLeftOutJobIsNotToBeDeleted(t *testing.T) {
	dir := t.TempDir()
	importInto(t, dir, dailyAt("rate(1 day)"))

	summary := importInto(t, dir, baseline, `{"Associations": [{"AssociationId": "1", "AssociationName": "daily"}]}`)

	if len(summary.Gone) != 1 || strings.Contains(summary.Gone[0].Next, "delete") {
		t.Errorf("got the leftovers %v, want the association without advice to delete it", summary.Gone)
	}
}

// SSM keeps running an association between two imports. A new version would hide the fleet's own
// results, so ContinueFrom changes only if the times of the runs do.
func TestLaterRunInSSMIsNoChange(t *testing.T) {
	lastRunAt := func(schedule, when string) string {
		return associationOutput(`"Name": "AWS-Noop", "ScheduleExpression": "` + schedule + `", "LastExecutionDate": "` + when + `"`)
	}
	const first = "2029-12-01T01:30:00Z"
	for _, c := range []struct{ schedule, second, want string }{
		{"cron(30 1 * * ? *)", "2029-12-03T09:00:00Z", first},
		{"rate(1 day)", "2029-12-03T01:30:40Z", first},
		{"rate(1 day)", "2029-12-03T01:29:20Z", first},
		{"rate(1 day)", "2029-12-03T09:00:00Z", "2029-12-03T09:00:00Z"},
	} {
		dir := t.TempDir()
		importInto(t, dir, lastRunAt(c.schedule, first))

		importInto(t, dir, lastRunAt(c.schedule, c.second))

		wantIn(t, c.schedule+" after a run at "+c.second, fileText(t, dir, dailyFile), c.want)
	}
}

// A folder from 0.5.0 has no record. The import corrects its version, reports that, and keeps what was added.
func TestFolderWithoutARecord(t *testing.T) {
	files := withJob(associationOutput(`"Name": "Job", "DocumentVersion": "1"`))
	dir := t.TempDir()
	importInto(t, dir, files...)
	edit(t, dir, dailyFile, "Document: Job-v1", "Document: Job\nPaused: true")
	testcheck.NoError(t, os.Remove(filepath.Join(dir, recordFile)))

	summary := importInto(t, dir, files...)

	wantIn(t, "the file", fileText(t, dir, dailyFile), "Document: Job-v1\nPaused: true")
	wantIn(t, "edits", summary.Edits, "replaced its Document", "kept your Paused")
}

// Git can leave conflict markers in the record, and a newer release can change its format.
func TestUnreadableRecordStopsTheImport(t *testing.T) {
	for _, text := range []string{"", "<<<<<<< HEAD\n{}", `{"Format": 2}`} {
		dir := t.TempDir()
		testcheck.NoError(t, os.WriteFile(filepath.Join(dir, recordFile), []byte(text), 0o644))

		if _, _, err := convertFiles(dir, baseline); err == nil {
			t.Errorf("the record %q was accepted, want an error", text)
		}
	}
}

func FuzzRecord(f *testing.F) {
	f.Add([]byte(`{"Format": 1, "Names": {"Window mw-1": "nightly"}, "Definitions": {"Window ../x": {"Draft": "0"}}, "Stored": null}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		r, err := parseRecord(text)
		if err != nil {
			return
		}

		// Import removes drafts, so no record may point it at a file outside the folder.
		a := &Account{dir: "infra", record: r}
		for key := range r.Definitions {
			if path := a.draftPath(key); path != "" && !strings.HasPrefix(path, "infra"+string(filepath.Separator)) {
				t.Errorf("the draft of %q is %s, want a path in infra", key, path)
			}
		}
	})
}
