package fleet_test

import (
	"errors"
	"fmt"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func TestCause(t *testing.T) {
	secrets := fleet.MissingPermission.For("GetSecrets")
	reworded := fleet.Errorf(fleet.Denied, "any text").Because(secrets)
	for name, c := range map[string]struct {
		err  error
		want bool
	}{
		"reworded":      {reworded, true},
		"wrapped":       {fmt.Errorf("a: %w", fleet.Errorf(fleet.Denied, "b: %w", reworded)), true},
		"joined":        {errors.Join(fleet.Errorf(fleet.Denied, "a").Because(fleet.ReservedLabel), reworded), true},
		"text alone":    {fleet.Errorf(fleet.Denied, "operator ci may not GetSecrets"), false},
		"other subject": {fleet.Errorf(fleet.Denied, "a").Because(fleet.MissingPermission.For("SendCommand")), false},
		"other cause":   {fleet.Errorf(fleet.Invalid, "near 'may not GetSecrets'").Because(fleet.QuerySyntax), false},
		"no error":      {},
	} {
		if got := secrets.In(c.err); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestReasonsAreFrozen(t *testing.T) {
	testcheck.Golden(t, "reasons.golden", fmt.Appendf(nil, "%q\n", []string{
		fleet.ReasonOffline, fleet.ReasonNotDelivered, fleet.ReasonNotTaken, fleet.ReasonNotReported, fleet.ReasonSilentReleased,
		fleet.ReasonSilentBegun, fleet.ReasonRemoved, fleet.ReasonReplaced, fleet.ReasonLeft, fleet.ReasonSkipped,
		fleet.ReasonRemovedBefore, fleet.ReasonReplacedBefore, fleet.ReasonLeftBefore, fleet.ReasonOutputCut, fleet.ReasonUnmatched,
		fleet.ReasonUnreached, fleet.ReasonFreeze, fleet.ReasonNoCanary, fleet.ReasonOutputLost, fleet.ReasonBusy,
		fleet.ReasonUnsupported, fleet.ReasonNewlyApproved, fleet.ReasonRecovered, fleet.ReasonLinesRemoved,
	}))
}
