package node

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/spec/warning"
	"fleet/node/ssm"
)

func TestRemovedHostDoesNotBlameTheNetwork(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newSimulation(t, 1, 1)
		defer b.stopAll()
		c, n := b.client(), b.nodes["n2"]
		defer c.Close()
		b.mustCall(c, "DeregisterManagedInstance", ssm.DeregisterManagedInstanceRequest{InstanceId: string(n.ID())}, nil)
		for deadline := time.Now().Add(5 * time.Minute); n.self.Gone() == nil && time.Now().Before(deadline); {
			time.Sleep(n.fleetView.HeartbeatInterval() / 10)
		}
		if codes := n.heartbeats.WarningCodes(); !slices.Contains(codes, warning.Removed.Code) || slices.Contains(codes, warning.VotersUnreachable.Code) {
			t.Errorf("warnings %q, want %s without %s", codes, warning.Removed.Code, warning.VotersUnreachable.Code)
		}
	})
}
