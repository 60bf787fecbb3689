//go:build unix

package main_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
)

// TestInstallIsNeverStale runs "make install" on a small tree whose binary is a script.
func TestInstallIsNeverStale(t *testing.T) {
	makefile := testcheck.ChildInput(t, "Makefile")
	const (
		old      = "#!/bin/sh\necho old\n"
		compiler = "#!/bin/sh\nprintf '#!/bin/sh\\necho new\\n' >bin/fleet\n"
	)
	for _, c := range []struct{ name, changed, compiler, want string }{
		{"current, without Go", "node/a_test.go", "absent", "echo old"},
		{"stale", "node/a.go", "./compiler", "echo new"},
		{"stale, without Go", "node/a.go", "absent", `run "make build" first`},
		{"file deleted", "node", "./compiler", "echo new"},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			for _, name := range []string{"go.mod", "go.sum", "main.go", "gossip/a.go", "raftfsm/a.go", "node/a.go", "node/a_test.go", "compiler", "bin/fleet"} {
				path := filepath.Join(dir, name)
				if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(path, []byte(map[string]string{"compiler": compiler, "bin/fleet": old}[name]), 0o755); err != nil {
					t.Fatal(err)
				}
			}
			later := time.Now().Add(time.Hour)
			if err := os.Chtimes(filepath.Join(dir, c.changed), later, later); err != nil {
				t.Fatal(err)
			}
			cmd := exec.CommandContext(t.Context(), "make", "-f", makefile, "install", "GO="+c.compiler, "DESTDIR=", "PREFIX=usr")
			cmd.Dir = dir
			out, err := cmd.CombinedOutput()
			installed, _ := os.ReadFile(filepath.Join(dir, "usr/bin/fleet")) // absent if make stopped
			if err != nil && installed == nil {
				installed = out
			}
			if !strings.Contains(string(installed), c.want) {
				t.Errorf("got %q, want %q; make: %v\n%s", installed, c.want, err, out)
			}
		})
	}
}

// The manual is optional, and every user can read it even if it was built under a strict umask.
func TestInstallManual(t *testing.T) {
	makefile := testcheck.ChildInput(t, "Makefile")
	dir := t.TempDir()
	write := func(name string, mode os.FileMode) {
		path := filepath.Join(dir, name)
		testcheck.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
		testcheck.NoError(t, os.WriteFile(path, []byte("#!/bin/sh\n"), mode))
	}
	install := func() {
		cmd := exec.CommandContext(t.Context(), "make", "-f", makefile, "install", "DESTDIR=", "PREFIX=usr")
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("make: %v\n%s", err, out)
		}
	}

	write("bin/fleet", 0o700)
	write("docs/observe/prometheus-rules.yml", 0o600)
	write("docs/observe/grafana-dashboard.json", 0o600)
	install()

	write("bin/manual/docs/page.html", 0o600)
	install()
	for name, want := range map[string]os.FileMode{"docs": 0o755, "docs/page.html": 0o644} {
		info, err := os.Stat(filepath.Join(dir, "usr/share/doc/fleet/manual", name))
		testcheck.NoError(t, err)
		if got := info.Mode().Perm(); got != want {
			t.Errorf("%s has mode %v, want %v", name, got, want)
		}
	}
}

// TestBuildWithoutNode runs "make build" on a small tree, with a PATH that has no Node.js.
func TestBuildWithoutNode(t *testing.T) {
	makefile := testcheck.ChildInput(t, "Makefile")
	const page = "node/console/assets/page/index.html"
	for _, c := range []struct {
		name, console, newer, want string
		built, kept                bool
	}{
		{"current page", "", page, "not building the web console", true, true},
		{"outdated page", "", "node/console/web/src/main.tsx", "not building the web console", true, false},
		{"required", "CONSOLE=1", "node/console/web/src/main.tsx", "the web console needs npm and Node.js", false, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir, tools := t.TempDir(), t.TempDir()
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			for _, name := range []string{"find", "rm", "touch", "echo"} {
				path, err := exec.LookPath(name)
				must(err)
				must(os.Symlink(path, filepath.Join(tools, name)))
			}
			for _, name := range []string{page, "node/console/web/index.html", "node/console/web/package-lock.json", "node/console/web/src/main.tsx", "compiler"} {
				must(os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755))
				must(os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\ntouch built\n"), 0o755))
			}
			later := time.Now().Add(time.Hour)
			must(os.Chtimes(filepath.Join(dir, c.newer), later, later))
			cmd := exec.CommandContext(t.Context(), "make", append([]string{"-f", makefile, "build", "GO=./compiler"}, strings.Fields(c.console)...)...)
			cmd.Dir, cmd.Env = dir, []string{"PATH=" + tools}
			out, err := cmd.CombinedOutput()
			_, noBinary := os.Stat(filepath.Join(dir, "built"))
			_, noPage := os.Stat(filepath.Join(dir, page))
			if (err == nil) != c.built || (noBinary == nil) != c.built || (noPage == nil) != c.kept || !strings.Contains(string(out), c.want) {
				t.Errorf("make: %v; binary: %v; page: %v; want built %t, page kept %t and %q in:\n%s", err, noBinary, noPage, c.built, c.kept, c.want, out)
			}
		})
	}
}

// CI keeps only the end of a long log, so the summary repeats why a test failed. Go prints the
// reason before the verdict, and a panic before its stack.
func TestSuitesRepeatTheReasonOfAFailure(t *testing.T) {
	script := testcheck.ChildInput(t, "scripts/suites.sh")
	noise := strings.Repeat("ok  \tfleet/other\n", 100)

	for name, c := range map[string]struct{ log, want string }{
		"failed test": {noise + "    a_test.go:7: got 1, want 2\n--- FAIL: TestA\n" + noise, "got 1, want 2"},
		"panic":       {noise + "panic: nil map\n\ngoroutine 1\nring.Join()\n" + noise, "ring.Join()"},
		"other tool":  {noise + "2 specs failed\n", "2 specs failed"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			for file, text := range map[string]string{"Makefile": "bad:\n\tcat log && false\n", "log": c.log} {
				if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o644); err != nil {
					t.Fatal(err)
				}
			}

			cmd := exec.CommandContext(t.Context(), script, "bad")
			cmd.Dir = dir
			out, err := cmd.CombinedOutput()

			_, repeated, _ := strings.Cut(string(out), "### failures of bad")
			if err == nil || !strings.Contains(repeated, c.want) {
				t.Errorf("got %v and this summary, want a failure with %q:%s", err, c.want, repeated)
			}
		})
	}
}

// A failed suite fails the run, also in the background, and does not stop the others.
func TestSuitesReportEveryResult(t *testing.T) {
	script := testcheck.ChildInput(t, "scripts/suites.sh")
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "Makefile"), []byte("good:\n\ttrue\nbad:\n\t$(or $(RUN),false)\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	for suites, want := range map[string]string{
		"good;bad RUN=true": "2 passed, 0 failed", "bad;good": "1 passed, 1 failed", "good+bad": "1 passed, 1 failed", "absent": "0 passed, 1 failed",
	} {
		cmd := exec.CommandContext(t.Context(), script, strings.Split(suites, ";")...)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		if !strings.HasSuffix(string(out), want+"\n") || (err == nil) != strings.HasSuffix(want, "0 failed") {
			t.Errorf("%s: got %v, want %s:\n%s", suites, err, want, out)
		}
	}
}
