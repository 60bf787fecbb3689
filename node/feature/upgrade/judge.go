package upgrade

import (
	"fmt"
	"time"

	"fleet/node/fleet"
)

// Numbers of failed starts after which a new binary is rolled back.
const (
	maxExits = 3 // exits that the guard observes
	maxTries = 6 // starts that the new binary counts itself, in case the guard is gone
)

// StartupAction is what a starting agent must do about its last upgrade.
type StartupAction uint8

// Startup actions.
const (
	Nothing        StartupAction = iota // no upgrade is pending
	AwaitConfirm                        // this is the new binary, and it must be confirmed
	RollBack                            // the new binary has started too often, and must roll itself back
	RecordRollback                      // the new binary is not the one running, but the record is still pending
)

// DecideStartup returns the action for the binary with digest self, and the reason for any rollback.
func DecideStartup(r *Record, self fleet.Digest) (StartupAction, string) {
	switch {
	case r == nil || r.Stage != Pending:
		return Nothing, ""
	case r.To.Digest != self.String():
		return RecordRollback, "the host stopped before the new binary ran, or the binary was replaced manually"
	case r.Tries >= maxTries:
		return RollBack, fmt.Sprintf("the new binary started %d times without becoming healthy", r.Tries)
	}
	return AwaitConfirm, ""
}

// observation is the result of one poll by the guard.
type observation struct {
	stage   Stage
	exits   int           // agent exits since the guard started, including the planned one
	elapsed time.Duration // time since the guard started
	healthy time.Duration // time allowed for the new binary to become healthy
}

// orderlyStop is the extra time allowed for the old binary to shut down.
const orderlyStop = 30 * time.Second

// decideRollback returns the guard's decision: either the upgrade is over, or there is a reason to roll
// back. With neither, the guard keeps waiting.
func decideRollback(s observation) (over bool, reason string) {
	switch {
	case s.stage != Pending:
		return true, ""
	case s.exits > maxExits: // the first exit was the old binary's
		return false, fmt.Sprintf("the new binary exited %d times without becoming healthy", s.exits-1)
	case s.elapsed > s.healthy+orderlyStop:
		return false, fmt.Sprintf("the new binary did not reach the quorum within %s", s.healthy)
	}
	return false, ""
}
