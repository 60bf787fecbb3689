package hosts

// This file has the checks that the tests of several files share.

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/sim"
)

// checkSuccesses waits for a command to end, and checks its invariants and on how many hosts it succeeded.
func checkSuccesses(f *sim.Fleet, id fleet.CommandID, want int, when string) {
	f.T.Helper()
	if got := f.CheckInvariants(id); got[fleet.Success] != want {
		f.T.Errorf("%s: the command ended with %v, want %d successes", when, got, want)
	}
}

// includesCode reports whether one of the warnings has the code.
func includesCode(warnings []fleet.Warning, code string) bool {
	return slices.ContainsFunc(warnings, func(w fleet.Warning) bool { return w.Code == code })
}
