package hosts

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/sim"
	"fleet/node/spec/warning"
	"fleet/node/ssm"
)

// The voters refuse a removed host. It must say that it was removed, not that it cannot reach them.
func TestRemovedHostDoesNotBlameTheNetwork(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := sim.New(t, 1, 1)
		defer f.StopAll()
		c, n := f.Client(), f.Nodes["n2"]
		defer c.Close()

		f.CallWith(c, "DeregisterManagedInstance", ssm.DeregisterManagedInstanceRequest{InstanceId: string(n.ID())}, nil)
		for deadline := time.Now().Add(5 * time.Minute); n.Self.Gone() == nil && time.Now().Before(deadline); {
			time.Sleep(n.FleetView.HeartbeatInterval() / 10)
		}

		codes := n.Heartbeats.WarningCodes()
		if !slices.Contains(codes, warning.Removed.Code) || slices.Contains(codes, warning.VotersUnreachable.Code) {
			t.Errorf("warnings %q, want %s without %s", codes, warning.Removed.Code, warning.VotersUnreachable.Code)
		}
	})
}
