package process

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/lib/testcheck"
)

// keptScript returns a spec that runs under a keeper. The script writes its PIDs to $F.
func keptScript(t *testing.T, text string) (spec Spec, stdout *bytes.Buffer) {
	spec = script(t, text)
	stdout = new(bytes.Buffer)
	spec.Cgroups = realGroups(t)["all"]
	spec.Kept, spec.KeptOutput, spec.Stdout = filepath.Join(t.TempDir(), "kept"), 1<<10, stdout
	spec.Env = append(spec.Env, "F="+filepath.Join(t.TempDir(), "file"))
	return spec, stdout
}

// runAndDetach runs a spec and detaches once the script has written its file.
func runAndDetach(t *testing.T, spec Spec) {
	t.Helper()
	ctx, leave := context.WithCancelCause(t.Context())
	go func() {
		waitFile(t, strings.TrimPrefix(spec.Env[1], "F="))
		leave(ErrDetached)
	}()
	if _, err := Run(ctx, spec); !errors.Is(err, ErrDetached) {
		t.Fatalf("left with %v", err)
	}
}

func TestReattachToKeptChild(t *testing.T) {
	spec, first := keptScript(t, `echo one; echo begun >>$F; until [ -f $F.go ]; do sleep 0.01; done; echo two; exit 7`)
	file := strings.TrimPrefix(spec.Env[1], "F=")
	runAndDetach(t, spec)
	testcheck.NoError(t, os.WriteFile(file+".go", nil, 0o600))
	second := new(bytes.Buffer)
	spec.Stdout = second
	for range 2 { // reattaching also works after the child has exited
		second.Reset()
		if exit := run(t, spec); exit.Code != 7 || exit.Stdout.Total != 8 || exit.Uncontained != "" {
			t.Errorf("exit %+v", exit)
		}
		if second.String() != "one\ntwo\n" {
			t.Errorf("output %q, before it was taken back %q", second, first)
		}
	}
	if got := waitFile(t, file); got != "begun\n" {
		t.Errorf("it ran more than once: %q", got)
	}
}

func TestKeeperRunsNothingBeforeSpawnedReturns(t *testing.T) {
	spec, _ := keptScript(t, "echo >$F")
	spec.Spawned = func(id Identity) error {
		for waitFile(t, fmt.Sprintf("/proc/%d/comm", id.PID)) != "fleet-keeper\n" {
			time.Sleep(time.Millisecond)
		}
		time.Sleep(100 * time.Millisecond) // time for a faulty keeper to start the script
		return os.ErrClosed
	}
	_, err := Run(t.Context(), spec)
	if ran := isFile(strings.TrimPrefix(spec.Env[1], "F=")); ran || !errors.Is(err, os.ErrClosed) {
		t.Errorf("error %v, ran %v; want the error of Spawned and no run", err, ran)
	}
}

func TestKeptChildIsEnded(t *testing.T) {
	const tree = `(setsid env -i F=$F sh -c 'echo $$ >>$F; exec sleep 600' &); echo $$ >>$F; exec sleep 600`
	for name, test := range map[string]struct {
		timeout time.Duration
		end     func(t *testing.T, spec Spec, cancel func())
		want    Exit
		err     error
	}{
		"by its time, with nobody there": {timeout: time.Second, want: Exit{TimedOut: true}, end: func(t *testing.T, spec Spec, _ func()) {
			waitFor(t, "its time is over", func() bool { r, err := kept(spec.Kept).record(); return err == nil && r.Over })
		}},
		"by a cancel": {want: Exit{Cancelled: true}, end: func(_ *testing.T, _ Spec, cancel func()) { time.AfterFunc(100*time.Millisecond, cancel) }},
		"with its keeper": {err: ErrLost, end: func(t *testing.T, spec Spec, _ func()) {
			r, err := kept(spec.Kept).record()
			if err != nil {
				t.Fatal(err)
			}
			if p, err := os.FindProcess(r.Keeper.PID); err != nil || p.Kill() != nil {
				t.Fatal("keeper not killed")
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			spec, _ := keptScript(t, tree)
			spec.Timeout, spec.Grace = test.timeout, 100*time.Millisecond
			runAndDetach(t, spec)
			all := pids(t, strings.TrimPrefix(spec.Env[1], "F="), 2)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			test.end(t, spec, cancel)
			exit, err := Run(ctx, spec)
			if !errors.Is(err, test.err) || exit.TimedOut != test.want.TimedOut || exit.Cancelled != test.want.Cancelled || exit.Survivors != 0 {
				t.Errorf("exit %+v, %v", exit, err)
			}
			for _, pid := range all {
				if !dead(pid) {
					t.Errorf("process %d survived", pid)
				}
			}
		})
	}
}

func TestKeptOutputIsBounded(t *testing.T) {
	spec, out := keptScript(t, `head -c 100000 /dev/zero`)
	if exit := run(t, spec); exit.Code != 0 || exit.Stdout.Total != 100000 || out.Len() != 1<<10 {
		t.Errorf("%d bytes kept, exit %+v", out.Len(), exit)
	}
	spec, _ = keptScript(t, `true`)
	spec.User = "nobody-of-this-name"
	if _, err := Run(t.Context(), spec); err == nil || !strings.Contains(err.Error(), "does not exist") {
		t.Errorf("a user who is not there: %v", err)
	}
}

func TestKeptRecordGolden(t *testing.T) {
	k := kept(t.TempDir())
	if err := k.write(keptRecord{
		Keeper: Identity{PID: 42, Start: 7, Boot: "boot", Mark: "mark"}, Over: true, Failed: "failed", Lost: "lost",
		Exit: Exit{Code: 3, TimedOut: true, Stdout: Printed{Total: 9}},
	}); err != nil {
		t.Fatal(err)
	}
	b, err := os.ReadFile(k.path("record"))
	if err != nil {
		t.Fatal(err)
	}
	testcheck.Golden(t, "kept.v1", b)
}

// With StopsItself, only the child is signaled and nothing is killed. The grandchild proves
// both: it does not handle SIGTERM, and it finishes after the grace period.
func TestStopsItself(t *testing.T) {
	spec, stdout := keptScript(t, `trap 'touch $F.told' TERM
(echo begun >$F; until [ -f $F.told ]; do sleep 0.01; done; sleep 0.2; echo finished) &
wait; wait; exit 7`)
	spec.StopsItself, spec.Grace = true, time.Millisecond
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		waitFile(t, strings.TrimPrefix(spec.Env[1], "F="))
		cancel()
	}()
	if exit, err := Run(ctx, spec); err != nil || !exit.Cancelled || exit.Code != 7 || stdout.String() != "finished\n" {
		t.Errorf("exit %+v, error %v, output %q", exit, err, stdout)
	}
}

// fakeKeeper returns a directory whose record names an idle process as the keeper.
func fakeKeeper(t *testing.T) (k kept, keeper Identity) {
	spec := script(t, "exec sleep 600")
	spec.Spawned = func(id Identity) error {
		keeper = id
		return nil
	}
	_, err := Start(t.Context(), spec)
	testcheck.NoError(t, err)
	t.Cleanup(func() { waitFor(t, "the keeper has exited", func() bool { return dead(keeper.PID) }) })

	k = kept(t.TempDir())
	testcheck.NoError(t, k.write(keptRecord{Keeper: keeper}))
	return k, keeper
}

func TestFollowWaitsForFileDescriptors(t *testing.T) {
	k := kept(t.TempDir())
	testcheck.NoError(t, k.write(keptRecord{Over: true, Exit: Exit{Code: 7}}))
	self := identify(os.Getpid(), "")

	var limit syscall.Rlimit
	testcheck.NoError(t, syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit))
	restore := func() { testcheck.NoError(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit)) }
	defer restore()
	testcheck.NoError(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Max: limit.Max}))

	if !alive(self) {
		t.Error("a running process is reported as dead")
	}
	synctest.Test(t, func(t *testing.T) {
		time.AfterFunc(time.Second, restore)
		if exit, err := k.follow(t.Context(), Spec{}, nil); err != nil || exit.Code != 7 {
			t.Errorf("exit code %d, error %v; want 7", exit.Code, err)
		}
	})
}

// fileRemover removes a file when it is written to.
type fileRemover string

func (path fileRemover) Write(b []byte) (int, error) { return len(b), os.Remove(string(path)) }

func TestFollowKillsKeeperWithoutRecord(t *testing.T) {
	k, keeper := fakeKeeper(t)

	// Output is forwarded after the first read of the record.
	testcheck.NoError(t, os.WriteFile(k.path("stdout"), []byte("x"), 0o600))
	_, err := k.follow(t.Context(), Spec{Stdout: fileRemover(k.path("record"))}, nil)
	if !errors.Is(err, ErrLost) || !errors.Is(err, os.ErrNotExist) {
		t.Errorf("error %v, want ErrLost with its cause", err)
	}
	if !dead(keeper.PID) {
		t.Error("the keeper survived")
	}
}
