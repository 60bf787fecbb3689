//go:build upgrade

package upgrade

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
)

// newMixedWorld starts a fleet of a release. This tree's voters take a snapshot every
// few seconds, so that both versions start from snapshots and receive them.
func newMixedWorld(t *testing.T, release string) *world {
	return newWorld(t, map[string]string{"previous": Binary(t, release), "this": snapshottingBinary(t)})
}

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
// Nothing that was acknowledged is lost, and all data and permissions stay the same.
func TestMixedVersions(t *testing.T) {
	t.Parallel()
	mixVersions(t, Last)
}

// TestUpgradeToLevel7 does the same from release 0.4.0, across feature level 7.
func TestUpgradeToLevel7(t *testing.T) {
	testcheck.Longest(t)
	t.Parallel()
	mixVersions(t, "0.4.0")
}

// mixVersions runs that scenario for release 0.4.0 or a later one.
func mixVersions(t *testing.T, release string) {
	w := newMixedWorld(t, release)
	if got := string(w.mustFleet("previous", "version", "-o", "name")); got != release+"\n" {
		t.Fatalf("release %s reports the version %q", release, got)
	}

	w.populate()
	w.populateLevel5()
	w.populateLevel6()
	listings := level6Listings
	stillRuns := w.listsWhatLevel8Stops()
	if releases[release].level >= 7 {
		w.populateLevel7()
		listings = slices.Concat(listings, level7Listings)
	}
	w.installPackage("previous", "changed: installed monitor 1.0")
	listed := w.outputs("previous", listings...)

	w.sendPatchRun()
	restore := w.upgradeUnderLoad(func() {
		w.oldHostRunsPreviews()
		w.oldHostIsNamed()
		if release == Last { // earlier clients do not report skips
			w.oldAndNewHostsSkipAlike()
		}
		w.sendPatchRun()
	})

	w.same("listings after the upgrade", listed, w.outputs("previous", listings...))
	w.installPackage("this", "monitor 1.0 is already installed")
	for cli := range w.binaries {
		w.mustFleet(cli, "runbook", "run", "locking")
	}
	w.previousAcceptsTrustFloors()
	stillRuns()

	restore(w.hosts[3], "deploy")
	w.same("listings after the restore", listed, w.outputsAt(w.hosts[3], "previous", listings...))
}

// TestUpgradeToLevel6 does the same from release 0.3.0, across feature level 6.
func TestUpgradeToLevel6(t *testing.T) {
	testcheck.Longest(t)
	t.Parallel()
	w := newMixedWorld(t, "0.3.0")
	w.populate()
	w.populateLevel5()

	restore := w.upgradeUnderLoad(w.oldHostRefusesPreviews)
	restore(w.hosts[3], "deploy")
}

// upgradeUnderLoad upgrades and downgrades a fleet that has the data of populateLevel5, and then
// upgrades all of it. It calls withOldHost when only h4 still runs the previous version.
// The returned function restores a backup that the previous version made; see backup.
func (w *world) upgradeUnderLoad(withOldHost func()) (restore func(h *host, role string)) {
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

	w.exchange(order, w.hosts[2:3], "this")
	w.await("the feature level of this version", func() bool { return w.level() == entry.MaxLevel })
	w.mustFleet("this", "cp", w.path("old.yaml"), "h4:"+w.path("copy"))
	withOldHost()

	w.exchange(order, w.hosts[3:], "this")
	load.judge(node)

	w.same("data after the upgrade", data, w.data())
	w.same("definitions after the upgrade", definitions, w.definitions("previous"))
	w.same("history after the upgrade", history, w.history())
	w.same("permissions after the upgrade", permissions, w.permissions())
	for cli := range w.binaries {
		w.mustFleet(cli, "audit", "verify")
		w.mustFleet(cli, "window", "run", "nightly")
		w.mustFleet(cli, "state", "run", "kept")
	}
	return restore
}

// TestUpgradeToRoles does the same from release 0.2.0, across feature level 5.
func TestUpgradeToRoles(t *testing.T) {
	testcheck.Longest(t)
	t.Parallel()
	w := newMixedWorld(t, "0.2.0")
	node, voters := w.nodeID("h4"), w.hosts[:3]
	w.patchDocument("this", reachedPlugin)
	w.patchDocument("this", "upgrade the voters", "Preview=true")
	w.patchDocument("this", "upgrade the voters", "--document", "AWS-RunPatchBaseline:2")
	w.copyFile("upgrade the voters")
	w.populate()
	data, permissions := w.data(), w.permissions()
	l := w.begin(node)
	r := w.upAndDown()
	restorePrevious := w.backup("previous")
	last := r.IntN(len(voters))
	w.exchange(r, slices.Delete(slices.Clone(voters), last, last+1), "this")
	w.rolesAreRejected(voters[last])
	w.equalStates(l)
	w.mustFleet("this", "backup", "create", w.path("mixed.backup"), "--recipient", w.recipient)
	w.mustFleet("previous", "backup", "inspect", w.path("mixed.backup"), "--identity", w.path("backup.key"))
	w.exchange(r, voters[last:last+1], "this")
	w.await("the feature level of this version", func() bool { return w.level() == entry.MaxLevel })
	w.runOwnDocument(w.hosts[3])
	w.copyFile("h1: copied", "h4: failed", "fleet:copy")
	w.patchDocument("previous", reachedPlugin)
	w.patchDocument("this", reachedPlugin, "Preview=true", "AllowRemove=x")
	l.judge(node)
	w.same("data after the upgrade", data, w.data())
	w.same("permissions after the upgrade", permissions, w.permissions())
	awaitSession := w.roleConfines()
	restoreThis := w.backup("this")
	w.previousRejectsBackup()
	awaitSession()
	w.restartFromSnapshots(voters)
	w.equalStates(l)
	w.same("data after the restart", data, w.data())
	restorePrevious(w.hosts[3], "")
	restoreThis(w.hosts[0], "web")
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
		for cli := range w.binaries {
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

// runOwnDocument runs a stored document on a host of each version.
func (w *world) runOwnDocument(old *host) {
	file := filepath.Join(w.dir, "greet.yaml")
	check(w.t, os.WriteFile(file, []byte(`schemaVersion: "2.2"
parameters: {Who: {type: String}}
mainSteps: [{name: greet, action: "aws:runShellScript", inputs: {runCommand: ["echo 'hello {{ Who }}'"]}}]
`), 0o600))
	w.mustFleet("this", "document", "put", file)
	for _, name := range []string{"h1", old.name} {
		if out := w.mustFleet("this", "run", name, "--document", "greet", "Who=you"); string(out) != "hello you\n" {
			w.t.Errorf("the document printed %q on %s", out, name)
		}
	}
	w.mustFleet("previous", "command", "ls")
}

// copyFile copies to h1 and to h4, which runs the previous version and comes first on the route.
func (w *world) copyFile(want ...string) {
	w.t.Helper()
	check(w.t, os.WriteFile(w.path("original"), []byte("content"), 0o600))
	out, err := w.fleet("this", "cp", w.path("original"), "h1,h4:"+w.path("copy"))
	got := fmt.Sprintf("%s%v", out, err)
	if w.t.Log(got); slices.ContainsFunc(want, func(part string) bool { return !strings.Contains(got, part) }) {
		w.t.Errorf("fleet cp did not print %q", want)
	}
}

// reachedPlugin is how a host's patch plugin rejects the input that patchDocument sends.
const reachedPlugin = "InstallOverrideList holds names"

// patchDocument sends the patch document to h4, which runs the previous version.
// An invalid input stops it before it calls this machine's package manager.
func (w *world) patchDocument(cli, want string, more ...string) {
	w.t.Helper()
	if !slices.Contains(more, "--document") {
		more = append(more, "--document", "AWS-RunPatchBaseline")
	}
	out, err := w.fleet(cli, append([]string{"run", "h4", "Operation=Scan", "InstallOverrideList=invalid://"}, more...)...)
	if got := fmt.Sprintf("%s%v", out, err); !strings.Contains(got, want) {
		w.t.Errorf("%s CLI with %q: %s\nwant %q", cli, more, got, want)
	}
}

// backup creates a backup with the given version's CLI. The returned function stops all hosts,
// restores the backup on h with the current build, and checks that a saved target and the
// role, if given, were restored.
func (w *world) backup(version string) (restore func(h *host, role string)) {
	file := w.path(version + ".backup")
	w.mustFleet(version, "target", "put", "kept", "--node", "h1", "--node", "h4")
	w.mustFleet(version, "backup", "create", file, "--recipient", w.recipient)
	w.mustFleet(version, "target", "rm", "kept")
	return func(h *host, role string) {
		for _, h := range w.hosts {
			h.stop()
		}
		check(w.t, os.RemoveAll(filepath.Join(h.data(), "quorum")))
		w.mustFleet("this", "backup", "restore", file, "--identity", w.path("backup.key"), "--root-key", w.path("root.key"), "--data-dir", h.data(), "--yes")
		h.start("this")
		w.await(h.name+" to lead", h.ready)
		w.mustFleet("this", "target", "show", "kept", "--connect", h.addr)
		if out := w.mustFleet("this", "run", h.name, "--connect", h.addr, "--", "echo", "back"); string(out) != "back\n" {
			w.t.Errorf("after the restore a command printed %q", out)
		}
		if role != "" {
			w.mustFleet("this", "role", "show", role, "--connect", h.addr)
		}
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
