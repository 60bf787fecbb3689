//go:build linux

package lab

// This file runs background commands on a simulated host. Their output goes to log files, which the
// lab saves or prints if the test fails.

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
)

// Proc is a process that Start started.
type Proc struct {
	host  *Host
	args  []string
	cmd   *exec.Cmd // nsenter, whose child is the process
	log   string
	ended <-chan struct{}
}

// Start starts a command on the host and does not wait for it. Its output goes
// to a log (Proc.Log).
func (h *Host) Start(args ...string) *Proc {
	h.lab.t.Helper()
	cmd := h.commandOnHost(nil, args...)
	log := h.openLog(filepath.Base(args[0]))
	cmd.Stdout, cmd.Stderr = log, log
	ended := h.lab.start(cmd)
	p := &Proc{host: h, args: args, cmd: cmd, log: log.Name(), ended: ended}
	log.Close()

	h.lab.waitFor(strings.Join(args, " ")+" to start", func() bool {
		return firstChildPID(cmd.Process.Pid) != 0 || !p.Running()
	})
	return p
}

// openLog opens a new log of the host.
func (h *Host) openLog(what string) *os.File {
	h.lab.t.Helper()
	h.mu.Lock()
	h.count++
	name := fmt.Sprintf("logs/%s.%02d.%s.log", h.name, h.count, what)
	h.mu.Unlock()

	f, err := os.OpenFile(h.lab.path(name), os.O_WRONLY|os.O_CREATE|os.O_EXCL|os.O_APPEND, 0o600)
	h.lab.check(err)

	h.lab.mu.Lock()
	h.lab.logs = append(h.lab.logs, f.Name())
	h.lab.mu.Unlock()
	return f
}

// Log is what the process has written so far.
func (p *Proc) Log() string {
	b, err := os.ReadFile(p.log)
	if err != nil {
		return err.Error()
	}
	return string(b)
}

// Running reports whether the process has not ended.
func (p *Proc) Running() bool {
	select {
	case <-p.ended:
		return false
	default:
		return true
	}
}

// Signal sends a signal to the process itself.
func (p *Proc) Signal(sig syscall.Signal) {
	p.host.lab.t.Helper()
	inner := firstChildPID(p.cmd.Process.Pid)
	if inner == 0 {
		p.host.lab.t.Fatalf("lab: %s: %s has ended:\n%s", p.host.name, strings.Join(p.args, " "), p.Log())
	}
	p.host.lab.check(syscall.Kill(inner, sig))
}

// Stop asks the process to end (SIGTERM) and waits until it has.
func (p *Proc) Stop() {
	p.host.lab.t.Helper()
	p.Signal(syscall.SIGTERM)
	p.host.lab.waitFor(strings.Join(p.args, " ")+" to end", func() bool { return !p.Running() })
}

// WaitLog waits until the log matches the expression.
func (p *Proc) WaitLog(expression string) {
	p.host.lab.t.Helper()
	re := regexp.MustCompile(expression)
	what := fmt.Sprintf("%q in the log of %s on %s", expression, strings.Join(p.args, " "), p.host.name)
	p.host.lab.waitFor(what, func() bool { return re.MatchString(p.Log()) || !p.Running() })

	if text := p.Log(); !re.MatchString(text) {
		p.host.lab.t.Fatalf("lab: %s: %s ended without %q:\n%s", p.host.name, strings.Join(p.args, " "), expression, text)
	}
}
