package patch

import (
	"encoding/json"
	"strings"
	"testing"

	"fleet/node/command/runcmd"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
)

func TestOnlyMessagesOfAJSONReportAreMasked(t *testing.T) {
	report, err := json.Marshal(patchspec.Report{Error: "before: login as postgres failed", Restart: []string{"postgresql"}})
	testcheck.NoError(t, err)
	var stdout strings.Builder
	task := &runcmd.Task{Stdout: &stdout}
	task.Mask([]byte("postgres"))

	printJSONReport(task, report)

	if want := strings.Replace(string(report), "as postgres", "as ***", 1) + "\n"; stdout.String() != want {
		t.Errorf("got %s, want %s", stdout.String(), want)
	}
}
