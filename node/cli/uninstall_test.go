package cli

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"fleet/node/cli/cmdenv"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/system/service"
)

// enrolled returns a world whose host has run init and has a fake service.
func enrolled(t *testing.T) (w *world, f *fakeService, dir string) {
	t.Helper()
	f = &fakeService{}
	w, dir = withService(t, f)
	file := w.vars["FLEET_CONFIG"]
	placeFile(t, file, "version: 1\ndata-dir: "+filepath.Join(dir, "d")+"\n")
	w.succeeds(t, "init", "--name", "acme", "--root-key", filepath.Join(dir, "k"), "--node-name", "host1", "--advertise", "127.0.0.1:7790", "--enroll-only")
	f.status = service.Status{Installed: true, Running: true, State: "active (running)", Config: file, File: "/etc/systemd/system/fleet.service"}
	return w, f, dir
}

func TestUninstall(t *testing.T) {
	w, f, dir := enrolled(t)
	data, file := filepath.Join(dir, "d"), w.vars["FLEET_CONFIG"]

	if code := w.run(t, "uninstall", "--yes"); code != cmdenv.ExitFailed ||
		!strings.Contains(w.stderr.String(), "host1 is a voter of fleet acme; without it, the fleet has no quorum") || f.called() != "" {
		t.Errorf("a voter: exit %d, %s\n%s", code, f.called(), w.stderr.String())
	}
	if code := w.run(t, "uninstall", "--force"); code != cmdenv.ExitUsage || !strings.Contains(w.stderr.String(), "confirm with --yes") || f.called() != "" {
		t.Errorf("without a terminal: exit %d, %s\n%s", code, f.called(), w.stderr.String())
	}
	w.InTTY = true
	w.stdin.WriteString("n\n")
	if code := w.run(t, "uninstall", "--force", "--purge"); code == 0 || f.called() != "" {
		t.Errorf("declined: exit %d, %s\n%s", code, f.called(), w.stderr.String())
	}
	wantParts(t, w.stderr.String(),
		"removes  /etc/systemd/system/fleet.service\n", "removes  fleet's files in "+data, "removes  "+file+"\n",
		"stops    the service", "WARNING  host1 is a voter: 0 of 1 voters will remain",
	)
	if _, err := os.Stat(filepath.Join(data, "FORMAT")); err != nil {
		t.Errorf("after declining: %v", err)
	}

	if code := w.run(t, "uninstall", "--force", "--yes"); code != 0 || f.called() != "uninstall" {
		t.Errorf("exit %d, %s\n%s", code, f.called(), w.stderr.String())
	}
	if _, err := os.Stat(filepath.Join(data, "FORMAT")); err != nil {
		t.Errorf("without --purge: %v", err)
	}
	if strings.Contains(w.stderr.String(), "fleet node rm") {
		t.Errorf("the only voter must not be reported as still registered:\n%s", w.stderr.String())
	}

	w.succeeds(t, "uninstall", "--force", "--yes", "--purge")
	for _, p := range []string{data, file, filepath.Dir(file)} {
		if _, err := os.Stat(p); err == nil {
			t.Errorf("%s is still there", p)
		}
	}
	if _, err := os.Stat(filepath.Join(dir, "k")); err != nil {
		t.Errorf("the root key: %v", err)
	}
	f.status = service.Status{}
	f.removes = []string{}
	if code := w.run(t, "uninstall", "--purge", "--yes"); code != 0 || !strings.Contains(w.stderr.String(), "nothing to remove") {
		t.Errorf("again: exit %d\n%s", code, w.stderr.String())
	}
}

// Directories that do not belong to fleet are never removed, whatever the configuration says.
func TestUninstallKeepsOtherDirectories(t *testing.T) {
	f := &fakeService{status: service.Status{Installed: true}}
	w, dir := withService(t, f)
	precious := filepath.Join(dir, "precious")
	if err := os.MkdirAll(precious, 0o755); err != nil {
		t.Fatal(err)
	}
	w.vars["FLEET_DATA_DIR"] = precious
	w.succeeds(t, "uninstall", "--purge", "--yes")
	if _, err := os.Stat(precious); err != nil {
		t.Error(err)
	}
}

// In a container there is no service: --purge removes the rest.
func TestUninstallWithoutServiceManager(t *testing.T) {
	w, _, dir := enrolled(t)
	w.Manager = func() (service.Manager, error) { return nil, errNoManager }
	if code := w.run(t, "uninstall", "--yes", "--force"); code != cmdenv.ExitFailed || !strings.Contains(w.stderr.String(), "systemd does not run this host") {
		t.Errorf("exit %d\n%s", code, w.stderr.String())
	}
	w.succeeds(t, "uninstall", "--yes", "--force", "--purge")
	if _, _, err := enrollment.OpenDir(filepath.Join(dir, "d")); fleet.KindOf(err) != fleet.NotFound {
		t.Errorf("the data directory: %v", err)
	}
}

// An ordinary host stays registered in the fleet after uninstall.
func TestUninstallOfAnOrdinaryHost(t *testing.T) {
	founder, _ := startFleet(t, 1, 1)
	f := &fakeService{}
	w, dir := withService(t, f)
	token, data := filepath.Join(dir, "t"), filepath.Join(dir, "d")
	founder.succeeds(t, "activation", "create", "--token-file", token)
	w.vars["FLEET_DATA_DIR"] = data
	w.succeeds(t, "join", "--token-file", token, "--enroll-only", "--listen", testcheck.FreeAddress(t), "--node-name", "spare")
	_, host, err := enrollment.OpenDir(data)
	if err != nil {
		t.Fatal(err)
	}
	if code := w.run(t, "uninstall", "--yes"); code != 0 || f.called() != "uninstall" ||
		!strings.Contains(w.stderr.String(), "spare is still registered in fleet dev; remove it from another host with: fleet node rm "+string(host.Node)) {
		t.Errorf("exit %d, %s\n%s", code, f.called(), w.stderr.String())
	}
	// A removed host is no longer registered, and its name may have been reused.
	gone := `{"version":1,"how":"` + enrollment.GoneRemoved + `","message":"removed","at":0}`
	placeFile(t, filepath.Join(data, enrollment.GoneFile), gone)
	if code := w.run(t, "uninstall", "--purge", "--yes"); code != 0 || strings.Contains(w.stderr.String(), "is still registered") {
		t.Errorf("removed: exit %d\n%s", code, w.stderr.String())
	}
	if _, err := os.Stat(data); err == nil {
		t.Error("the data directory is still there")
	}
}

// checkLayout fails if the hosts of a test fleet wrote a file that --purge would leave behind.
func checkLayout(t *testing.T, fleetDir string) {
	hosts, _ := filepath.Glob(filepath.Join(fleetDir, "*", "FORMAT"))
	if len(hosts) == 0 {
		t.Errorf("no data directory in %s", fleetDir)
	}
	for _, format := range hosts {
		_, others, err := enrollment.Contents(filepath.Dir(format))
		// Ignore what the tests create themselves: custom inventory, and a file in place of the patch
		// directory.
		others = slices.DeleteFunc(others, func(name string) bool { return name == "inventory" || name == "patch" })
		if err != nil || len(others) > 0 {
			t.Errorf("node/cluster/enrollment/layout.go does not list %v (%v)", others, err)
		}
	}
}

func TestSharedDataDirectory(t *testing.T) {
	founder, _ := startFleet(t, 1, 1)
	w, dir := withService(t, &fakeService{})
	token, data := filepath.Join(dir, "t"), filepath.Join(dir, "d")
	founder.succeeds(t, "activation", "create", "--limit", "2", "--token-file", token)
	w.vars["FLEET_DATA_DIR"] = data
	join := []string{"join", "--token-file", token, "--enroll-only", "--listen", testcheck.FreeAddress(t)}
	users := []string{"blob/tmp-notes", "facts/a", "keys/id_rsa", "photos", "work/local-copy"}
	for _, name := range append(users, "peers.json") {
		placeFile(t, filepath.Join(data, name), "keep")
	}
	w.check(t, 1, `^$`, `peers.json already exists(?s:.*)--data-dir .*/d/fleet`, join...)
	testcheck.NoError(t, os.Remove(filepath.Join(data, "peers.json")))
	w.check(t, 0, ``, `has other files`, join...)
	placeFile(t, filepath.Join(data, enrollment.GoneFile), `{"version":1,"how":"left","message":"left","at":0}`)
	w.succeeds(t, join...)
	w.check(t, 0, `removed`, `keeps +the other files.*keys/id_rsa`, "uninstall", "--purge", "--yes")
	if own, others, err := enrollment.Contents(data); len(own) > 0 || !slices.Equal(others, users) {
		t.Errorf("left: %v and %v, %v", own, others, err)
	}
}

// A data directory with trust.json but no FORMAT file looks like an interrupted init, but may
// not be one. Repeating init must therefore keep the existing root key.
func TestRootKeyIsNeverDeleted(t *testing.T) {
	w, _, dir := enrolled(t)
	key := filepath.Join(w.CredentialDir(), "root")
	testcheck.NoError(t, errors.Join(os.Rename(filepath.Join(dir, "k"), key), enrollment.RemoveOwn(filepath.Join(dir, "d"), "FORMAT", enrollment.GenesisFile)))
	w.check(t, 1, `^$`, `root key file .* already exists`, "init", "--name", "acme", "--root-key", key, "--advertise", "127.0.0.1:7790", "--enroll-only")
	w.check(t, 1, `^$`, `is a root key, not a context`, "context", "rm", "root", "--yes")
}
