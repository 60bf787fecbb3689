package devfleet

import (
	"context"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/executions"
	"fleet/node/operator/run"
	"fleet/node/operator/windows"
)

// A client that follows a run keeps following it when the leader stops between two tasks.
func TestWaitSurvivesALeaderChange(t *testing.T) {
	testcheck.Long(t)
	if runtime.GOOS == "windows" {
		t.Skip("starts a whole fleet, and needs a POSIX shell")
	}
	f, gate := startFleet(t, 4, 3), filepath.Join(t.TempDir(), "gate")
	leader := f.AwaitLeader(t.Context())
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	api, err := client.Open(ctx, f.Credential(), client.Options{})
	testcheck.NoError(t, err)
	defer api.Close()
	w := &fleet.Window{Duration: "1h", Targets: []fleet.WindowTarget{{Nodes: []string{"node04"}}}, Tasks: []fleet.WindowTask{
		{Name: "first", Priority: 1, Script: "until [ -e " + run.Quote(gate) + " ]; do sleep 0.05; done"},
		{Name: "second", Priority: 2, Script: "true", DeliverWithin: "1m"},
	}}
	_, err = windows.Resolve(ctx, api, w)
	testcheck.NoError(t, err)
	_, err = windows.Put(ctx, api, "w", w, "", time.Now())
	testcheck.NoError(t, err)
	id, err := windows.Start(ctx, api, "w", false)
	testcheck.NoError(t, err)

	stopped := false
	result, err := executions.Wait(ctx, api, id, func(r *fleet.ExecutionView, _ error) {
		if !stopped && r != nil && len(r.Steps) > 0 {
			stopped = true
			testcheck.NoError(t, leader.Stop(ctx))
			testcheck.NoError(t, os.WriteFile(gate, nil, 0o600))
		}
	})
	testcheck.NoError(t, err)
	if result.Status != fleet.ExecutionSuccess || len(result.Steps) != 2 {
		t.Errorf("got %+v, want two successful steps", result)
	}
}
