package engine

import (
	"testing"
	"time"

	"fleet/node/command/ssmview"
	"fleet/node/fleet"
	"fleet/node/spec/unsealed"
	"fleet/raftfsm/entry"
)

// Only the variables of an older client's rollout may be secrets.
func TestVariablesOfDerivedCommands(t *testing.T) {
	rollOut := func(w *world, description string) {
		tasks := []task{{Name: "t", Script: "true", Parameters: map[string][]string{"environment": {"LANG=C"}}, Targets: targets{named("a")}}}
		content := w.json(&fleet.Window{Description: description, Duration: "10m", Tasks: tasks})
		w.signal("ada", entry.SignalV1{Action: fleet.SignalStart, Type: fleet.RolloutType, Content: string(content)})
	}
	want := func(w *world, variable string) {
		w.tick(time.Second)
		sent := w.view().Command(w.execution().Steps[0].Command)
		if got := ssmview.RedactedCommand(sent).Parameters["environment"]; got[0] != variable {
			w.t.Errorf("readers see %q, want %q", got, variable)
		}
	}

	scenarios(t, map[string]func(*world){
		"a rollout of an older client": func(w *world) {
			rollOut(w, "")
			want(w, "LANG=(redacted: 1 bytes)")
		},
		"a marked rollout": func(w *world) {
			rollOut(w, unsealed.PlainMarker)
			want(w, "LANG=C")
		},
		"a runbook": func(w *world) {
			w.runbook("ada", "{name: s, action: 'aws:runCommand', inputs: {DocumentName: Fleet-RunShellScript, "+
				"Parameters: {commands: ['true'], environment: [LANG=C]}, Targets: [{Key: 'tag:role', Values: [web]}]}}")
			want(w, "LANG=C")
		},
	})
}
