package cli

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func TestStatePutWithOfflineCanaries(t *testing.T) {
	testcheck.Long(t)
	w, f := startFleet(t, 2, 1)
	if err := f.Nodes()[1].Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.awaitOfflineHost(t)
	put := []string{"state", "put", "waits", "--node", "node02"}
	code := w.run(t, append(put, "--", "true")...)
	if code != cmdenv.ExitSome || !strings.Contains(w.stdout.String(), "has not started; no version is active") || !strings.Contains(w.stderr.String(), "waiting: every host that could be a canary") {
		t.Errorf("exit %d\n%s%s", code, &w.stdout, &w.stderr)
	}
	if out, _ := w.succeeds(t, append(put, "--detach", "--", "true")...); out != "waits version 1, unchanged\n" {
		t.Errorf("the second put printed %q", out)
	}
	w.run(t, "state", "put", "partly", "--node", "node01,node02", "--canary", "0", "--schedule", "once", "--", "true")
	if !strings.Contains(w.stderr.String(), "offline hosts that have not applied this version do so") {
		t.Errorf("with an offline host:\n%s%s", &w.stdout, &w.stderr)
	}
	if strings.Contains(w.stderr.String(), "upgrade") {
		t.Errorf("got %q, want no advice to upgrade a host that is only off", &w.stderr)
	}
}

func TestStatePutLeavesItsRolloutRunning(t *testing.T) {
	w, _ := startFleet(t, 1, 1)
	dir := t.TempDir()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done := make(chan int, 1)
	go func() {
		done <- execute(ctx, w.Env, []string{"fleet", "state", "put", "slow", "--all", "--workdir", dir, "--", "touch started; until test -e go; do sleep 0.1; done; touch ended"})
	}()
	awaitMany(t, filepath.Join(dir, "started"), 1)
	cancel()
	if code := <-done; code == cmdenv.ExitDone {
		t.Errorf("an interrupted put succeeded:\n%s%s", &w.stdout, &w.stderr)
	}
	if out, _ := w.succeeds(t, "state", "ls"); !strings.Contains(out, "rolling out version 1") {
		t.Errorf("state ls:\n%s", out)
	}
	w.succeeds(t, "run", "--all", "--workdir", dir, "--", "touch go")
	awaitMany(t, filepath.Join(dir, "ended"), 1)
}

// An association is removed while a pipeline waits for its rollout. The error names that cause,
// instead of suggesting another association.
func TestRemovalDuringWait(t *testing.T) {
	w, f := startFleet(t, 1, 1)
	w.succeeds(t, "state", "put", "shops", "--all", "--paused", "--", "true")
	dir := t.TempDir()
	file := "kind: association\nAll: true\nWorkdir: " + dir + "\nScript: touch started; until test -e go; do sleep 0.1; done"
	testcheck.NoError(t, os.WriteFile(filepath.Join(dir, "shop.yaml"), []byte(file), 0o600))
	api, err := client.Open(t.Context(), f.Credential(), client.Options{})
	testcheck.NoError(t, err)
	defer api.Close()

	done := make(chan int, 1)
	go func() { done <- execute(t.Context(), w.Env, []string{"fleet", "apply", dir, "--wait"}) }()
	awaitMany(t, filepath.Join(dir, "started"), 1)
	removal := client.Change{DefineItem: fleet.DefineItem{Name: "shop", Expect: 1, Remove: true}}
	_, err = api.Define(t.Context(), fleet.AssociationType, []client.Change{removal})
	testcheck.NoError(t, err)
	testcheck.NoError(t, os.WriteFile(filepath.Join(dir, "go"), nil, 0o600))

	const want = "association shop was removed"
	if code := <-done; code != cmdenv.ExitFailed || !strings.Contains(w.stderr.String(), want) {
		t.Errorf("got the exit code %d and %q, want 1 and %q", code, &w.stderr, want)
	}
}
