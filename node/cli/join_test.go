package cli

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node"
	"fleet/node/cluster/enrollment"
	"fleet/node/devfleet"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/warning"
)

// TestJoinAfterRemoval joins a removed host whose agent is still running.
func TestJoinAfterRemoval(t *testing.T) {
	w, f := startFleet(t, 2, 1, func(o *devfleet.Options) {
		o.Timing = &node.Timing{Heartbeat: 200 * time.Millisecond, Fast: true}
	})
	old := f.Nodes()[1].LocalStatus()
	token := filepath.Join(shortDir(t), "t")
	for _, args := range [][]string{
		{"activation", "create", "--token-file", token},
		{"node", "rm", old.Name, "--yes"},
		{"join", "--token-file", token, "--enroll-only", "--data-dir", old.DataDir, "--socket", filepath.Join(old.DataDir, "fleet.sock"),
			"--node-name", "back", "--listen", testcheck.FreeAddress(t)},
		{"node", "ls", "back", "-o", "name"},
	} {
		if code := w.run(t, args...); code != 0 {
			t.Fatalf("%v: exit %d: %s", args, code, w.stderr.String())
		}
	}
	info, err := enrollment.ReadEnrolledFleet(old.DataDir)
	if err != nil || info == nil || info.Node == old.InstanceId || string(info.Node) != strings.TrimSpace(w.stdout.String()) {
		t.Errorf("enrolled as %+v, %v; want the new host %s", info, err, w.stdout.String())
	}
	if !slices.ContainsFunc(f.Nodes()[1].LocalStatus().Warnings, func(w fleet.Warning) bool { return w.Code == warning.Removed.Code }) {
		t.Error("join replaced the data directory before the agent detected its removal")
	}
}
