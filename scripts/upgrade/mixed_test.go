//go:build upgrade

package upgrade

import (
	"encoding/json"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

// clients are the versions whose CLI must work at every step of an upgrade.
var clients = []string{"previous", "this"}

// upAndDown upgrades and downgrades the hosts ORDERS times, in the orders that SEED selects.
func (w *world) upAndDown() *rand.Rand {
	r, level := rand.New(rand.NewPCG(uint64(number(w.t, "SEED", 1)), 0)), w.level()
	for range number(w.t, "ORDERS", 1) {
		// One voter keeps the old version. Upgrading the last one would raise the feature level and
		// prevent downgrades.
		stays := r.IntN(3)
		for _, version := range []string{"this", "previous"} {
			w.exchange(r, slices.Delete(slices.Clone(w.hosts), stays, stays+1), version)
			if got := w.level(); got != level {
				w.t.Fatalf("feature level %d while %s knows only %d", got, w.hosts[stays].name, level)
			}
		}
	}
	return r
}

// TestMixedVersions moves a fleet between the last release and this tree under load.
// Nothing that was acknowledged is lost, and all data and permissions stay the same, except for reading output.
// One host stays on the release before the last, until the others have been upgraded.
func TestMixedVersions(t *testing.T) {
	t.Parallel()

	// This tree's voters take a snapshot every few seconds, so that both versions start from
	// snapshots and receive them.
	w := newWorld(t, map[string]string{
		"too old":  releaseBinary(t, tooOld),
		"previous": releaseBinary(t, Last),
		"this":     snapshottingBinary(t),
	})
	if got := string(w.mustFleet("previous", "version", "-o", "name")); got != Last+"\n" {
		t.Fatalf("release %s reports the version %q", Last, got)
	}

	w.populate(releases[Last].level)
	w.installPackage("previous", "changed: installed monitor 1.0")
	behind := w.joinOldHost()
	listings := slices.Concat(level6Listings, level7Listings, level8Listings)
	listed := w.outputs("previous", listings...)

	restore := w.upgradeUnderLoad()
	w.upgradeOldHost(behind)

	w.same("listings after the upgrade", listed, w.outputs("previous", listings...))
	w.installPackage("this", "monitor 1.0 is already installed")
	for _, cli := range clients {
		w.mustFleet(cli, "runbook", "run", "locking")
	}
	w.previousCannotBackUp()

	restore(w.hosts[3], "deploy")
	w.same("listings after the restore", listed, w.outputsAt(w.hosts[3], "previous", listings...))
}

// upgradeUnderLoad upgrades and downgrades a populated fleet, and then upgrades all of it.
// The returned function restores a backup that the previous version made; see backup.
func (w *world) upgradeUnderLoad() (restore func(h *host, role string)) {
	node := w.nodeID("h4")
	permissions := w.permissions()
	data := w.data()
	definitions := w.definitions("previous")
	history := w.history()

	load := w.begin(node)
	order := w.upAndDown()
	restore = w.backup("previous")

	// Voters of both versions must derive the same state from the log.
	w.exchange(order, w.hosts[:2], "this")
	w.equalStates(load)
	w.previousReadsBackup()

	w.exchange(order, w.hosts[2:3], "this")
	w.await("the feature level of this version", func() bool { return w.level() == entry.MaxLevel })
	w.mustFleet("this", "cp", w.path("old.yaml"), "h4:"+w.path("copy"))
	w.sendPatchRun("this")

	w.exchange(order, w.hosts[3:], "this")
	load.judge(node)

	w.same("data after the upgrade", data, w.data())
	w.same("definitions after the upgrade", definitions, w.definitions("previous"))
	w.same("history after the upgrade", history, w.history())
	for _, name := range []string{"reader", "guest", "keeper"} { // they could not have sent the command
		permissions[name+": command output "+w.oldCommand] = "exit code 5: "
	}
	w.same("permissions after the upgrade", permissions, w.permissions())
	for _, cli := range clients {
		w.mustFleet(cli, "audit", "verify")
		w.mustFleet(cli, "window", "run", "nightly")
		w.mustFleet(cli, "state", "run", "kept")
	}
	return restore
}

// exchange restarts hosts with a version, in random order. After each restart it checks that
// both CLI versions work.
func (w *world) exchange(r *rand.Rand, hosts []*host, version string) {
	for _, at := range r.Perm(len(hosts)) {
		h := hosts[at]
		w.t.Logf("%s: %s", h.name, version)
		h.stop()
		h.start(version)
		w.await(h.name+" to hear from the quorum as "+version, h.ready)
		w.await(h.name+" to replay its log and serve clients", h.serves)
		for _, cli := range clients {
			w.mustFleet(cli, "node", "ls")
			w.mustFleet(cli, "run", "--node", h.name, "--yes", "--", "true")
		}
	}
}

func (w *world) nodeID(name string) fleet.NodeID {
	var nodes fleet.DescribeNodesResult
	check(w.t, json.Unmarshal(w.mustFleet("previous", "node", "ls", "-o", "json"), &nodes))
	return nodes.Nodes[slices.IndexFunc(nodes.Nodes, func(n fleet.NodeView) bool { return n.Name == name })].InstanceId
}

// level returns the committed feature level.
func (w *world) level() uint32 {
	api, err := client.Open(w.t.Context(), w.cred, client.Options{})
	check(w.t, err)
	defer api.Close()
	var described fleet.GetStatusResult
	check(w.t, api.Call(w.t.Context(), "GetStatus", fleet.GetStatusRequest{}, &described))
	return described.FeatureLevel
}

// installPackage installs the package of populateLevel6 on h4, and checks the command's output.
func (w *world) installPackage(cli, want string) {
	w.t.Helper()
	out := w.mustFleet(cli, "run", "h4", "--document", "AWS-ConfigureAWSPackage", "action=Install", "name=monitor")
	if !strings.Contains(string(out), want) {
		w.t.Errorf("the installation printed %q, want %q", out, want)
	}
}

// previousReadsBackup checks that the previous version reads a backup that this one made at its feature level.
func (w *world) previousReadsBackup() {
	file := w.path("mixed.backup")
	w.mustFleet("this", "backup", "create", file, "--recipient", w.recipient)
	w.mustFleet("previous", "backup", "inspect", file, "--identity", w.path("backup.key"))
}

// previousCannotBackUp checks that a client below the fleet's feature level is told to upgrade, and leaves no file.
func (w *world) previousCannotBackUp() {
	dir := w.t.TempDir()

	_, err := w.fleet("previous", "backup", "create", filepath.Join(dir, "refused.backup"), "--recipient", w.recipient)

	w.wantError("a backup by the previous version", err, "upgrade fleet on this machine")
	if files, err := os.ReadDir(dir); err != nil || len(files) > 0 {
		w.t.Errorf("the refused backup left %v, %v; want no file", files, err)
	}
}

// backup creates a backup with the given version's CLI. The returned function stops all hosts,
// restores the backup on h with the current build, and checks that a saved target and the
// role were restored.
func (w *world) backup(version string) (restore func(h *host, role string)) {
	file := w.path(version + ".backup")
	w.mustFleet(version, "target", "put", "kept", "--node", "h1", "--node", "h4")
	w.mustFleet(version, "backup", "create", file, "--recipient", w.recipient)
	w.mustFleet(version, "target", "rm", "kept")
	return func(h *host, role string) {
		w.stopAll()
		check(w.t, os.RemoveAll(filepath.Join(h.data(), "quorum")))
		w.mustFleet("this", "backup", "restore", file, "--identity", w.path("backup.key"), "--root-key", w.path("root.key"), "--data-dir", h.data(), "--yes")
		h.start("this")
		w.await(h.name+" to lead", h.ready)
		w.mustFleet("this", "target", "show", "kept", "--connect", h.addr)
		if out := w.mustFleet("this", "run", h.name, "--connect", h.addr, "--", "echo", "back"); string(out) != "back\n" {
			w.t.Errorf("after the restore a command printed %q", out)
		}
		w.mustFleet("this", "role", "show", role, "--connect", h.addr)
	}
}

func number(t *testing.T, name string, absent int) int {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return absent
	}
	n, err := strconv.Atoi(text)
	check(t, err)
	return n
}
