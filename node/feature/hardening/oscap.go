package hardening

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"fleet/node/lib/sleep"
	"fleet/node/system/process"
)

// searchPath is replaced in tests.
var searchPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

func findOscap() (string, error) {
	for _, dir := range filepath.SplitList(searchPath) {
		if _, err := os.Stat(filepath.Join(dir, "oscap")); err == nil {
			return filepath.Join(dir, "oscap"), nil
		}
	}
	return "", errors.New("oscap is not installed: install the package openscap-scanner; on SUSE openscap-utils, and on Ubuntu 22.04 libopenscap8")
}

// wrapper makes the scan yield CPU and memory to the host's services. Its limit, in KiB, only
// protects the host if the agent stops: a failed allocation could give wrong results, so
// runOscap ends the scan earlier.
const wrapper = `echo 1000 2>/dev/null >/proc/self/oom_score_adj; ulimit -d "$1"; shift; exec nice "$@"`

// lastOutput keeps the end of a stream.
type lastOutput []byte

func (l *lastOutput) Write(b []byte) (int, error) {
	const keep = 16 << 10
	*l = append(*l, b...)
	*l = (*l)[max(0, len(*l)-keep):]
	return len(b), nil
}

// quote returns a part of the output as the end of an error message: oscap's first error, which is
// the cause of the others, or else the last words.
func (l *lastOutput) quote() string {
	const maxBytes = 400
	text := strings.Join(strings.Fields(string(*l)), " ")
	if text == "" {
		return ""
	}

	start := strings.Index(text, "OpenSCAP Error:")
	if start < 0 {
		start = max(0, len(text)-maxBytes)
	}
	return ": " + strings.ToValidUTF8(text[start:min(start+maxBytes, len(text))], "")
}

// runOscap fails unless oscap has evaluated the rules within a limit of resident memory.
func runOscap(ctx context.Context, dir string, memoryMiB int, args ...string) error {
	ctx, stop := context.WithCancelCause(ctx)
	var stderr lastOutput
	var watching sync.WaitGroup
	defer watching.Wait()
	defer stop(nil)

	backstopKiB := (2*memoryMiB + 1024) << 10 // see wrapper
	child, err := process.Start(ctx, process.Spec{
		Args:   append([]string{"/bin/sh", "-c", wrapper, "sh", strconv.Itoa(backstopKiB)}, args...),
		Dir:    dir,
		Env:    []string{"PATH=" + searchPath, "LC_ALL=C", "HOME=/root", "TMPDIR=" + dir},
		Stderr: &stderr,
		Grace:  time.Second,
		Limits: process.Limits{NoCore: true},
	})
	if err != nil {
		return err
	}

	watching.Go(func() {
		for sleep.For(ctx, 50*time.Millisecond) {
			var size, resident int                                                   // in pages
			b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/statm", child.Identity().PID)) //nolint:errcheck // it has exited
			if _, err := fmt.Sscan(string(b), &size, &resident); err != nil {
				continue
			}

			residentMiB := ((resident >> 10) * os.Getpagesize()) >> 10
			if residentMiB >= memoryMiB {
				stop(fmt.Errorf("oscap needs more than %d MiB of memory: raise the limit with --memory", memoryMiB))
			}
		}
	})

	switch exit := child.Wait(); {
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return errors.New("oscap timed out: raise the limit with --timeout")
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case exit.Signal != 0:
		return fmt.Errorf("oscap crashed or was killed (signal %d)%s", exit.Signal, stderr.quote())
	case exit.Code != 0 && exit.Code != 2: // 2 means that a rule did not pass
		return fmt.Errorf("oscap exited with code %d%s", exit.Code, stderr.quote())
	}
	return nil
}
