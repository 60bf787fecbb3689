package engine

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
)

// Below Level6, voters must agree with release 0.3.0, which cannot read the schedule.
func TestScheduleLevel(t *testing.T) {
	scenarios(t, map[string]func(*world){"LW": func(w *world) {
		content := hourly(task{})
		content.Schedule = "cron(0 2 LW * ? *)"
		w.define("ada", fleet.WindowType, "w", string(w.json(content)))

		_, _, err := Calendar(w.view(), w.view().Window("w"))
		testcheck.Error(w.t, err, fleet.Conflict, "requires release 0.4.0")

		w.must(&entry.Features{Stamp: w.stamp(), Level: entry.Level6})
		_, _, err = Calendar(w.view(), w.view().Window("w"))
		testcheck.NoError(w.t, err)
	}})
}

// Below Level6, voters must agree with release 0.3.0, which rejects the value.
func TestQuoteLevel(t *testing.T) {
	w := newWorld(t)
	w.define("ada", "Document", "say", `{"schemaVersion":"2.2","parameters":{"To":{"type":"String"}},
		"mainSteps":[{"action":"aws:runShellScript","name":"s","inputs":{"runCommand":["echo '{{ To }}'"]}}]}`)
	content := hourly(task{Document: "say", FollowDocuments: true, Parameters: map[string][]string{"To": {"#ops"}}})

	err := Check(w.view(), content, w.view().Operator("ada"))
	testcheck.Error(t, err, fleet.Invalid, "Document: parameter To: the value contains special characters")

	w.must(&entry.Features{Stamp: w.stamp(), Level: entry.Level6})
	testcheck.NoError(t, Check(w.view(), content, w.view().Operator("ada")))
}
