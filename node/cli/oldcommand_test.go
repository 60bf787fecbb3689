package cli

import (
	"strings"
	"testing"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/lib/testcheck"
)

func TestShortIDOfAnOldCommand(t *testing.T) {
	testcheck.Long(t)
	w, _ := startFleet(t, 1, 1)

	var ids []string
	for range 201 { // one more than are searched for any prefix
		w.check(t, cmdenv.ExitDone, ``, ``, "run", "node01", "--detach", "--", "true")
		ids = append(ids, strings.TrimSpace(w.stdout.String()))
	}

	w.check(t, cmdenv.ExitDone, ids[0], ``, "command", "show", ids[0][:display.ShortIDDigits])
	w.check(t, cmdenv.ExitFailed, `^$`, `no command has an ID that starts with 00000000`, "command", "show", "00000000")
}
