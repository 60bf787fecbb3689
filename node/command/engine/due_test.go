package engine

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func TestWindowOnTheLastWeekday(t *testing.T) {
	w := newWorld(t)
	content := hourly(task{})
	content.Schedule = "cron(0 2 LW * ? *)"
	w.define("ada", fleet.WindowType, "w", string(w.json(content)))

	_, _, err := Calendar(w.view(), w.view().Window("w"))

	testcheck.NoError(t, err)
}
