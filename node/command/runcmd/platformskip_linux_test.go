package runcmd

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
)

const (
	shellStep   = `action: "aws:runShellScript", inputs: {runCommand: "true"}`
	msiStep     = `action: "aws:applications", inputs: {action: Install, source: a.msi}`
	onlyWindows = `, precondition: {StringEquals: [platformType, Windows]}`
)

func documentWithSteps(steps ...string) string {
	var text strings.Builder
	text.WriteString("schemaVersion: '2.2'\nmainSteps:\n")
	for i, step := range steps {
		fmt.Fprintf(&text, "- {name: s%d, %s}\n", i, step)
	}
	return text.String()
}

func TestResultNamesASkipForThePlatform(t *testing.T) {
	for name, test := range map[string]struct {
		steps []string
		named bool
	}{
		"action":                 {steps: []string{msiStep}, named: true},
		"precondition":           {steps: []string{shellStep + onlyWindows}, named: true},
		"all steps":              {steps: []string{shellStep + onlyWindows, msiStep + onlyWindows}, named: true},
		"one of two steps":       {steps: []string{shellStep, msiStep}, named: true},
		"a step for each system": {steps: []string{shellStep, msiStep + onlyWindows}},
		"another reason":         {steps: []string{`action: "aws:updateAgent"`}},
	} {
		state, output := sendDocument(t, documentWithSteps(test.steps...), "", nil)
		if state != fleet.Success || fleet.HasReason(fleet.OtherPlatform, strings.TrimSpace(output)) != test.named {
			t.Errorf("%s: got %v, %q", name, state, output)
		}
	}
}

// runAsNested runs steps as a nested document, and returns the outer step and its outcome.
func runAsNested(t *testing.T, steps ...string) (document.Step, Outcome) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "inner.yaml")
	testcheck.NoError(t, os.WriteFile(path, []byte(documentWithSteps(steps...)), 0o600))
	task := taskFor(t, document.ActionDocument, map[string]any{"documentType": "LocalPath", "documentPath": path})
	return *task.Step, StandardPlugins().run(t.Context(), task)
}

func TestNestedDocumentForAnotherPlatformIsSkipped(t *testing.T) {
	outer, inner := runAsNested(t, msiStep)
	whole := documentOutcome([]document.Step{outer}, []Outcome{inner})
	if !whole.Skipped || !fleet.HasReason(fleet.OtherPlatform, whole.Reason) {
		t.Errorf("got %+v", whole)
	}
}

func TestOutcomeNamesAnUnsupportedStep(t *testing.T) {
	const reason = "skipped: aws:applications is not supported on Linux"
	for name, test := range map[string]struct {
		steps []string
		want  string
	}{
		"the only step":          {steps: []string{msiStep}, want: "step s0: " + reason},
		"one of two steps":       {steps: []string{shellStep, msiStep}, want: "step s1: " + reason},
		"a step for each system": {steps: []string{shellStep, msiStep + onlyWindows}},
		"all steps are excluded": {steps: []string{msiStep + onlyWindows}},
	} {
		_, o := runAsNested(t, test.steps...)
		if o.State != fleet.Success || o.Unsupported != test.want {
			t.Errorf("%s: got %+v, want Unsupported %q", name, o, test.want)
		}
	}
}

func TestUnsupportedNestedStepSurvivesARestart(t *testing.T) {
	_, inner := runAsNested(t, shellStep, msiStep)
	saved := newProgress([]StepDetail{{State: inner.State}}, []Outcome{inner})
	var loaded progress
	testcheck.NoError(t, wire.Unmarshal(wire.MustMarshal(saved), &loaded))

	whole := documentOutcome([]document.Step{{Name: "outer"}}, loaded.outcomes())
	const want = "step outer: step s1: skipped: aws:applications is not supported on Linux"
	if whole.Unsupported != want {
		t.Errorf("got %q, want %q", whole.Unsupported, want)
	}
}

func TestDownloadToADriveIsSkipped(t *testing.T) {
	server := httptest.NewTLSServer(http.NotFoundHandler())
	defer server.Close()

	for _, path := range []string{`C:\tools\`, "d:/tool.exe"} {
		task := taskFor(t, document.ActionDownload, map[string]any{
			"sourceType":      "HTTP",
			"sourceInfo":      fmt.Sprintf(`{"url": %q}`, server.URL),
			"destinationPath": path,
		})
		if o := StandardPlugins().run(t.Context(), task); !o.Skipped || o.Unsupported == "" {
			t.Errorf("%s: got %+v", path, o)
		}
	}
}
