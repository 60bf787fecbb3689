//go:build linux

package lab

// This file removes a lab, and preserves the logs of a failed test. The removal is done by a separate
// process that waits for a pipe to close, so it also happens if the test process is killed.

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// startCleaner starts clean.sh, which removes the lab once l.alive is closed.
func (l *Lab) startCleaner() {
	l.t.Helper()
	r, w, err := os.Pipe()
	l.check(err)
	// Pass the script as an argument, because it deletes its own file. A separate session protects
	// it from Ctrl-C.
	l.cleaner = exec.Command("/bin/sh", "-c", string(cleanScript), "clean.sh", "--on-eof", l.name)
	l.cleaner.Stdin = r
	l.cleaner.Stderr = os.Stderr
	l.cleaner.Dir = "/"
	l.cleaner.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	l.check(l.cleaner.Start())
	r.Close()
	l.alive = w
}

// Close removes the lab. New registers it as a cleanup, but it may be called earlier. After a
// failure it saves the logs to LAB_LOGS, or prints their last lines.
func (l *Lab) Close() {
	l.closing.Do(func() {
		if l.t.Failed() && l.world != 0 {
			l.reportLogs()
		}
		if l.alive == nil {
			_ = os.RemoveAll(l.dir) // nothing else was created
			return
		}

		// The cleaner removes the lab once this pipe is closed.
		l.alive.Close()
		if err := l.cleaner.Wait(); err != nil {
			l.t.Errorf("lab: clean.sh: %v", err)
		}
		l.running.Wait()
		if left := l.leftovers(); len(left) > 0 {
			l.t.Errorf("lab: left behind: %s", strings.Join(left, ", "))
		}
	})
}

// leftovers returns the lab's cgroups and directory if they still exist.
func (l *Lab) leftovers() (found []string) {
	for _, p := range append(slices.Clone(l.groups), l.dir) {
		if _, err := os.Lstat(p); err == nil {
			found = append(found, p)
		}
	}
	return found
}

// reportLogs saves or prints the logs of a failed test.
func (l *Lab) reportLogs() {
	if dir := os.Getenv("LAB_LOGS"); dir != "" {
		dir = filepath.Join(dir, strings.ReplaceAll(l.t.Name(), "/", "_"))
		if err := l.SaveLogs(dir); err != nil {
			l.t.Logf("lab: logs: %v", err)
		}
		l.t.Logf("lab: logs are in %s", dir)
		return
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	for _, name := range l.logs {
		b, err := os.ReadFile(name)
		if err != nil || len(b) == 0 {
			continue
		}
		lines := strings.Split(strings.TrimRight(string(b), "\n"), "\n")
		last := lines[max(0, len(lines)-20):]
		l.t.Logf("lab: end of %s:\n%s", filepath.Base(name), strings.Join(last, "\n"))
	}
}

// SaveLogs copies the output of everything that was started, and the journal
// of hosts with systemd, into a directory.
func (l *Lab) SaveLogs(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}

	l.mu.Lock()
	logs := slices.Clone(l.logs)
	l.mu.Unlock()
	for _, from := range logs {
		if err := copyFile(from, filepath.Join(dir, filepath.Base(from)), 0o644); err != nil {
			return err
		}
	}

	if !l.opts.Systemd {
		return nil
	}
	for _, h := range l.hosts {
		if h.pid() == 0 {
			continue // powered off
		}
		r := h.Run("journalctl", "--no-pager", "-q")
		if err := os.WriteFile(filepath.Join(dir, h.name+".journal"), []byte(r.Stdout), 0o644); err != nil {
			return err
		}
	}
	return nil
}
