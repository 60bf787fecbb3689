package process

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
)

func TestForker(t *testing.T) {
	// Children inherit this limit, which shows who forked them.
	var limit syscall.Rlimit
	testcheck.NoError(t, syscall.Getrlimit(syscall.RLIMIT_CPU, &limit))
	testcheck.NoError(t, syscall.Setrlimit(syscall.RLIMIT_CPU, &syscall.Rlimit{Cur: 98765, Max: limit.Max}))
	stop, err := UseForker()
	testcheck.NoError(t, errors.Join(err, syscall.Setrlimit(syscall.RLIMIT_CPU, &limit)))
	defer stop()

	check := func(name string, forked bool, env ...string) {
		t.Helper()
		var stdout, stderr strings.Builder
		spec := script(t, "echo $PPID $PWD; cat; ls /proc/$$/fd; ulimit -t >&2; exit 3")
		spec.Dir, spec.Env, spec.Stdout, spec.Stderr = "/proc", append(spec.Env, env...), &stdout, &stderr
		exit := run(t, spec)
		want := fmt.Sprintf("%d /proc\n0\n1\n2\n", os.Getpid())
		if exit.Code != 3 || exit.Held || stdout.String() != want || (stderr.String() == "98765\n") != forked {
			t.Errorf("%s: %+v, stdout %q, limit %q; want code 3, stdout %q, forked elsewhere %v", name, exit, &stdout, &stderr, want, forked)
		}
	}
	check("ordinary child", true)
	check("large environment", false, "LARGE="+strings.Repeat("x", maxForkRequest))

	spec := script(t, "sleep 600")
	spec.Timeout = time.Millisecond
	if exit := run(t, spec); !exit.TimedOut || exit.Signal == 0 {
		t.Errorf("timeout: %+v", exit)
	}

	witness := filepath.Join(t.TempDir(), "ran")
	spec = script(t, "echo >"+witness)
	spec.Spawned = func(Identity) error { return os.ErrClosed }
	if _, err := Run(t.Context(), spec); !errors.Is(err, os.ErrClosed) || isFile(witness) {
		t.Errorf("closed gate: error %v, ran %v", err, isFile(witness))
	}

	testcheck.NoError(t, forker.Load().CloseWrite())
	check("after the forker has exited", false)
}
