package hosts

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/rollout"
	"fleet/node/protocol/upgradeorder"
	"fleet/node/sim"
	"fleet/raftfsm/entry"
)

// An administrator plans to install another release. The plan names the voter only if that release does not
// support the fleet's feature level.
func TestPlanNamesVotersThatCannotBeDowngraded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 1, 1)
		defer f.StopAll()
		c := f.Client()
		defer c.Close()
		f.Await(time.Minute, "the level rises", func() bool { return f.Nodes["n1"].StateMachine().Store().Features() == entry.MaxLevel })
		order := upgradeorder.Order{Programs: []upgradeorder.Program{{Platform: upgradeorder.ThisPlatform(), Digest: fleet.Sum([]byte("other"))}}}

		for level, want := range map[uint32]bool{entry.MaxLevel - 1: true, entry.MaxLevel: false} {
			u, err := rollout.PlanUpgrade(t.Context(), c, &rollout.Binaries{Order: order, FeatureLevel: level}, rollout.Options{})
			testcheck.NoError(t, err)

			notes := strings.Join(u.Notes, "\n")
			if got := strings.Contains(notes, "add --exclude 'n1'"); got != want {
				t.Errorf("a binary of level %d: got the notes %q; want advice to exclude n1: %t", level, notes, want)
			}
		}
	})
}
