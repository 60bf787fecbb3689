package cli

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"fleet/node/cli/cmdenv"
	"fleet/node/devfleet"
	"fleet/node/lib/testcheck"
	"fleet/node/system/service"
)

// mountSmallDisk creates the directory small with a file system of 20 MiB.
func mountSmallDisk(t *testing.T, small string) {
	t.Helper()
	if err := os.Mkdir(small, 0o755); err != nil {
		t.Fatal(err)
	}
	err := syscall.Mount("tmpfs", small, "tmpfs", 0, "size=20m")
	if errors.Is(err, syscall.EPERM) {
		t.Skip("needs root, to mount a small file system")
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := syscall.Unmount(small, syscall.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
}

// A host with a full disk reports it and rejects changes with that reason. It accepts them
// again, without a restart, once space is freed.
func TestFullDisk(t *testing.T) {
	dir := shortDir(t)
	small := filepath.Join(dir, "m")
	mountSmallDisk(t, small)
	f := &fakeService{}
	w, _ := withService(t, f)
	ctx, cancel := context.WithCancel(t.Context())
	var agents sync.WaitGroup
	defer agents.Wait()
	defer cancel()
	f.start = func() {
		f.mu.Lock()
		f.status = service.Status{Installed: true, Running: true, Config: f.spec.Config}
		f.mu.Unlock()
		a := newWorld(t)
		a.Now = time.Now
		agents.Go(func() {
			if code := execute(ctx, a.Env, []string{"fleet", "agent", "--config", f.spec.Config, "--log-level", "error"}); code != 0 {
				t.Errorf("agent: exit %d: %s", code, a.stderr.String())
			}
		})
	}
	must := func(code int, want string, args ...string) {
		t.Helper()
		got := w.run(t, args...)
		if all := w.stdout.String() + w.stderr.String(); got != code || !strings.Contains(all, want) {
			t.Fatalf("fleet %s: exit %d, want %d and %q\n%s", strings.Join(args, " "), got, code, want, all)
		}
	}
	must(0, "ready", "init", "--name", "acme", "--root-key", filepath.Join(dir, "k"), "--node-name", "host1",
		"--data-dir", filepath.Join(small, "d"), "--listen", testcheck.FreeAddress(t))
	must(0, "hello", "run", "--all", "--", "echo hello")
	must(0, "of 20 MiB are free", "status") // less than 256 MiB: a warning

	fill := filepath.Join(small, "fill")
	if err := os.WriteFile(fill, make([]byte, 9<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	written := filepath.Join(dir, "written")
	change := []string{"run", "--all", "--document", "Fleet-File", "Path=" + written, "Content=x"}
	must(2, "DiskFull", change...)
	if _, err := os.Stat(written); err == nil {
		t.Error("the refused command has written its file")
	}
	must(0, "only sessions, short scripts", "status")
	if err := os.Remove(fill); err != nil {
		t.Fatal(err)
	}
	must(0, "changed", change...)
}

// A host without a free byte still runs short scripts and sends files, also if the space is taken again.
func TestSmallCommandsOnAFullDisk(t *testing.T) {
	var small string
	w, _ := startFleet(t, 2, 1, func(o *devfleet.Options) {
		// The fleet's directory must be empty until the fleet has begun to start.
		small = filepath.Join(o.Dir, "node02")
		mount := sync.OnceFunc(func() { mountSmallDisk(t, small) })
		o.Progress = func(string) { mount() }
	})
	await(t, filepath.Join(small, "reserve.inodes")) // the agent creates it after the reserve file
	log := filepath.Join(small, "runaway.log")
	fillUp := func() {
		t.Helper()
		f, err := os.OpenFile(log, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
		testcheck.NoError(t, err)
		defer f.Close()
		if _, err := f.Write(make([]byte, 20<<20)); !errors.Is(err, syscall.ENOSPC) {
			t.Fatalf("filling the disk: got %v, want ENOSPC", err)
		}
	}

	fillUp()
	w.check(t, 0, `tmpfs +20M`, ``, "run", "node02", "--", "df -h "+small)

	fillUp()
	w.check(t, 0, `^1\n(\d+\n)+15000\n$`, ``, "run", "node02", "--", "seq 15000")

	// Long output is truncated, instead of taking the space that the result needs.
	fillUp()
	w.check(t, cmdenv.ExitPart, `^1\n2\n`, `first 96 KiB stored`, "run", "node02", "--", "seq 200000; seq 200000 >&2")

	fillUp()
	source, collected := filepath.Join(t.TempDir(), "app.log"), t.TempDir()
	testcheck.NoError(t, os.WriteFile(source, []byte("evidence"), 0o600))
	w.succeeds(t, "cp", "node02:"+source, collected)
	if got, err := os.ReadFile(filepath.Join(collected, "node02", "app.log")); string(got) != "evidence" {
		t.Errorf("collected %q, %v, want the file's content", got, err)
	}

	// Commands use up the reserve, except for the portion with which a session can clean up.
	for range 3 {
		fillUp()
		w.succeeds(t, "run", "node02", "--", "true")
	}
	fillUp()
	w.check(t, 2, ``, `DiskFull`, "run", "node02", "--", "true")
	w.succeeds(t, "exec", "node02", "--", "rm", log)
	w.succeeds(t, "run", "node02", "--", "true")
}
