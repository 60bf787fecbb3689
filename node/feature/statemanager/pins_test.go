package statemanager

import (
	"fmt"
	"log/slog"
	"slices"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/association"
	"fleet/node/spec/patchspec"
)

func TestPins(t *testing.T) {
	const template = `{"schemaVersion": "2.2", "mainSteps": [
		{"name": "a", "action": "fleet:package", "inputs": {"name": "curl, app=1.2", "check": %t}}]}`
	pinned := []patchspec.Pin{{Package: patchspec.Named{Name: "app", Version: "1.2"}, Association: "shop"}}

	for name, test := range map[string]struct {
		schedule, runAs string
		check           bool
		want            []patchspec.Pin
	}{
		"recurring":    {schedule: hourly, want: pinned},
		"at boot":      {schedule: fleet.ScheduleBoot, want: pinned},
		"once":         {schedule: once},
		"only a check": {schedule: hourly, check: true},
		"not root":     {schedule: hourly, runAs: "app"},
	} {
		job := association.Job{Document: fmt.Appendf(nil, template, test.check), RunAs: test.runAs}.Encode()
		a := association.Assignment{Name: "shop", Job: fleet.Sum(job), Schedule: association.Schedule{Expression: test.schedule}}
		k := &Reconciler{files: files{t.TempDir()}, list: listOf(a), log: slog.New(slog.DiscardHandler)}
		testcheck.NoError(t, k.files.write(jobFile(a.Job), job))

		if got := k.Pins(); !slices.Equal(got, test.want) {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}
