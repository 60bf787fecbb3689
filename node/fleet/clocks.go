package fleet

import "time"

// WarnClocksDisagree is the code of the warning, and of the error, that no two reachable
// voters have the same time.
const WarnClocksDisagree = "VoterClocksDisagree"

// ClockRemedy is the remedy when it is unknown which of several clocks is wrong.
const ClockRemedy = "compare date -u on these hosts, and set the wrong clock with chronyc makestep or timedatectl set-ntp true"

// OffsetText describes how far one clock is ahead of another, as in "10m0s behind".
func OffsetText(ahead time.Duration) string {
	if ahead < 0 {
		return (-ahead).Round(time.Second).String() + " behind"
	}
	return ahead.Round(time.Second).String() + " ahead of"
}
