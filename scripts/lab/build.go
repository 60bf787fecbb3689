//go:build linux

package lab

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

// clockFile holds a host's clock skew in seconds.
const clockFile = "/run/lab/clock"

// clockSource is added to package time. It reads clockFile at startup and then ten times a
// second. Now cannot read it, because the runtime calls Now where system calls are forbidden
// (sendTime). Without the file there is no skew.
const clockSource = `package time

import "sync/atomic"

var labClock atomic.Int64 // seconds

func init() {
	readLabClock()
	go func() {
		for {
			Sleep(100 * Millisecond)
			readLabClock()
		}
	}()
}

func readLabClock() {
	fd, err := open("` + clockFile + `")
	if err != nil {
		labClock.Store(0)
		return
	}
	defer closefd(fd)
	var buf [32]byte
	n, err := read(fd, buf[:])
	if err != nil {
		return
	}
	var value, sign int64 = 0, 1
	for _, c := range buf[:n] {
		switch {
		case c == '-':
			sign = -1
		case c >= '0' && c <= '9':
			value = value*10 + int64(c-'0')
		}
	}
	labClock.Store(sign * value)
}
`

// clockBefore and clockAfter are the source of time.Now before and after the lab patches it.
// The patch offsets the wall clock, but not the monotonic clock.
const (
	clockBefore = "\tsec, nsec, mono := runtimeNow()\n\tif mono == 0 {"
	clockAfter  = "\tsec, nsec, mono := runtimeNow()\n\tsec += labClock.Load()\n\tif mono == 0 {"
)

var built = struct {
	sync.Mutex
	path map[bool]string // binaries built by this process, by the clocks option
}{path: map[bool]string{}}

// Build builds fleet from this tree as "make build" does, and returns its path in the user's
// cache directory. With clocks, time.Now adds the skew in clockFile. LAB_BINARY selects a
// prebuilt binary instead, which does not support clock skew.
func Build(t testing.TB, clocks bool) string {
	t.Helper()
	if p := os.Getenv("LAB_BINARY"); p != "" && !clocks {
		return p
	}

	built.Lock()
	defer built.Unlock()
	if p := built.path[clocks]; p != "" {
		return p
	}

	p, err := build(clocks)
	if err != nil {
		t.Fatalf("lab: build fleet: %v", err)
	}
	built.path[clocks] = p
	return p
}

func build(clocks bool) (string, error) {
	root, err := goOutput("", "list", "-m", "-f", "{{.Dir}}")
	if err != nil {
		return "", err
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}

	// Use one directory per checkout, because several may be tested concurrently.
	checkout := sha256.Sum256([]byte(root))
	dir := filepath.Join(cache, fmt.Sprintf("fleet-lab-%x", checkout[:6]))
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}

	args := []string{"build", "-trimpath", "-buildvcs=false", "-ldflags", "-s -w -X main.version=lab"}
	name := "fleet"
	if clocks {
		name = "fleet-clocks"
		overlay, err := writeClockOverlay(dir)
		if err != nil {
			return "", err
		}
		args = append(args, "-overlay", overlay)
	}

	target := filepath.Join(dir, name)
	if _, err := goOutput(root, append(args, "-o", target, ".")...); err != nil {
		return "", err
	}
	return target, nil
}

// writeClockOverlay writes the patched package time and its build overlay file.
func writeClockOverlay(dir string) (string, error) {
	goroot, err := goOutput("", "env", "GOROOT")
	if err != nil {
		return "", err
	}
	original := filepath.Join(goroot, "src", "time", "time.go")
	source, err := os.ReadFile(original)
	if err != nil {
		return "", err
	}
	if n := bytes.Count(source, []byte(clockBefore)); n != 1 {
		return "", fmt.Errorf("%s: cannot patch time.Now (%d matches): update clockBefore in scripts/lab/build.go", original, n)
	}

	changed := filepath.Join(dir, "time.go")
	added := filepath.Join(dir, "lab_clock.go")
	overlay := filepath.Join(dir, "overlay.json")
	replacements := map[string]string{
		original: changed,
		filepath.Join(goroot, "src", "time", "lab_clock.go"): added,
	}
	list, err := json.Marshal(map[string]map[string]string{"Replace": replacements})
	if err != nil {
		return "", err
	}

	files := map[string][]byte{
		changed: bytes.Replace(source, []byte(clockBefore), []byte(clockAfter), 1),
		added:   []byte(clockSource),
		overlay: list,
	}
	for name, content := range files {
		// Unchanged files keep their times.
		if old, err := os.ReadFile(name); err == nil && bytes.Equal(old, content) {
			continue
		}
		if err := os.WriteFile(name, content, 0o644); err != nil {
			return "", err
		}
	}
	return overlay, nil
}

func goOutput(dir string, args ...string) (string, error) {
	cmd := exec.Command("go", args...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	var stdout, stderr bytes.Buffer
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr

	if err := cmd.Run(); err != nil {
		return "", fmt.Errorf("go %s: %w\n%s", args[0], err, stderr.String())
	}
	return strings.TrimSpace(stdout.String()), nil
}
