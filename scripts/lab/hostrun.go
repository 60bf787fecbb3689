//go:build linux

package lab

// This file runs commands on a simulated host and waits for their results. A host is a set of Linux
// namespaces and cgroups, which each command joins. "The machine" is the real system that runs the
// test.

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// commandOnHost returns a command that runs on the host as root, in /root, with a clean environment
// and in the host's cgroups.
func (h *Host) commandOnHost(env []string, args ...string) *exec.Cmd {
	h.lab.t.Helper()
	initPID := h.pid()
	if initPID == 0 {
		h.lab.t.Fatalf("lab: %s is off: %s", h.name, strings.Join(args, " "))
	}

	// Each program runs the next. nsenter joins the host's namespaces, and setpriv drops capabilities
	// that would affect the whole machine, such as setting the clock.
	all := []string{"nsenter", "-t", strconv.Itoa(initPID), "-m", "-u", "-i", "-n", "-p", "-C", "--",
		"setpriv", "--bounding-set=-sys_time,-sys_module,-sys_rawio,-syslog,-wake_alarm", "--inh-caps=-all", "--",
		"env", "-i", "HOME=/root", "USER=root", "LOGNAME=root", "LANG=C.UTF-8", "SHELL=/bin/bash",
		"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
	all = append(all, env...)
	all = append(all, "sh", "-c", `cd /root && exec "$@"`, "sh")

	// Use a leaf cgroup: in v2, a group with processes cannot enable controllers for its children.
	return h.lab.commandInCgroups(h.loginGroups(), append(all, args...)...)
}

// loginGroups returns the cgroups for the host's processes that are not services.
func (h *Host) loginGroups() []string {
	h.lab.t.Helper()
	list := h.groups()
	for i, g := range list {
		list[i] = filepath.Join(g, "login")
		if err := os.Mkdir(list[i], 0o755); err != nil && !os.IsExist(err) {
			h.lab.t.Fatalf("lab: %v", err)
		}
	}
	return list
}

// Run runs a command on the host with a one-minute timeout.
func (h *Host) Run(args ...string) Result {
	h.lab.t.Helper()
	return h.RunIn(Input{}, args...)
}

// Sh runs a line of shell on the host.
func (h *Host) Sh(line string) Result {
	h.lab.t.Helper()
	return h.Run("sh", "-c", line)
}

// Fleet runs fleet on the host.
func (h *Host) Fleet(args ...string) Result {
	h.lab.t.Helper()
	return h.Run(append([]string{"fleet"}, args...)...)
}

// Input holds a command's stdin, environment and timeout.
type Input struct {
	Stdin string
	Env   []string      // NAME=value, added to the clean environment
	Limit time.Duration // timeout; defaults to one minute
}

// RunIn is Run with an Input.
func (h *Host) RunIn(in Input, args ...string) Result {
	h.lab.t.Helper()
	return h.run(h.commandOnHost(in.Env, args...), in, args)
}

// RunOnNetwork runs a program of the machine, with the machine's files, in the host's
// network namespace. It is for clients that the host cannot see, such as a browser's driver.
func (h *Host) RunOnNetwork(in Input, args ...string) Result {
	h.lab.t.Helper()
	enter := append([]string{"nsenter", "-t", strconv.Itoa(h.pid()), "-n", "--", "env"}, in.Env...)
	return h.run(h.lab.commandInCgroups(h.loginGroups(), append(enter, args...)...), in, args)
}

// run runs cmd, an nsenter command that wraps args, and kills it at the timeout. args is only for messages.
func (h *Host) run(cmd *exec.Cmd, in Input, args []string) Result {
	h.lab.t.Helper()
	var stdout, stderr bytes.Buffer
	cmd.Stdin = strings.NewReader(in.Stdin)
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr
	cmd.WaitDelay = 2 * time.Second // background processes may keep the output open
	r := Result{t: h.lab.t, host: h.name, args: args}
	ended := h.lab.start(cmd)

	limit := in.Limit
	if limit == 0 {
		limit = time.Minute
	}
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-ended:
	case <-timer.C:
		// Killing nsenter alone would leave the command, which is its child, running.
		if inner := firstChildPID(cmd.Process.Pid); inner != 0 {
			_ = syscall.Kill(inner, syscall.SIGKILL)
		}
		_ = cmd.Process.Kill()
		<-ended
		fmt.Fprintf(&stderr, "lab: killed after %v\n", limit)
	}

	r.Stdout = stdout.String()
	r.Stderr = stderr.String()
	r.Code = shellExitCode(cmd.ProcessState)
	return r
}

// shellExitCode returns the exit code as a shell reports it, or -1 if it is unknown.
func shellExitCode(state *os.ProcessState) int {
	status, ok := state.Sys().(syscall.WaitStatus)
	switch {
	case !ok:
		return -1
	case status.Signaled():
		return 128 + int(status.Signal())
	}
	return status.ExitStatus()
}

// Result is how a command on a host ended.
type Result struct {
	Stdout, Stderr string
	Code           int // exit code; 128 + signal if killed; -1 if it could not be started

	t    testing.TB
	host string
	args []string
}

// OK fails the test unless the command succeeded.
func (r Result) OK() Result {
	r.t.Helper()
	return r.Want(0)
}

// Want fails the test unless the command ended with this exit code.
func (r Result) Want(code int) Result {
	r.t.Helper()
	if r.Code != code {
		r.t.Fatalf("%s: %s: exit code %d, want %d\n%s%s", r.host, strings.Join(r.args, " "), r.Code, code, r.Stdout, r.Stderr)
	}
	return r
}

// Has fails the test unless stdout or stderr matches the expression.
func (r Result) Has(expression string) Result {
	r.t.Helper()
	if !regexp.MustCompile(expression).MatchString(r.Stdout + r.Stderr) {
		r.t.Fatalf("%s: %s: no %q in:\n%s%s", r.host, strings.Join(r.args, " "), expression, r.Stdout, r.Stderr)
	}
	return r
}

// WriteFile writes a file of the host, readable by root alone.
func (h *Host) WriteFile(path, content string) {
	h.lab.t.Helper()
	h.RunIn(Input{Stdin: content}, "sh", "-c", `umask 077; mkdir -p "$(dirname "$1")" && cat >"$1"`, "sh", path).OK()
}

// HasFile reports whether a host is on and has a file. Unlike a command, it can be used
// while the host reboots.
func (h *Host) HasFile(path string) bool {
	_, err := os.Stat(fmt.Sprintf("/proc/%d/root%s", h.pid(), path))
	return err == nil
}

// ReadFile is the content of a file of the host.
func (h *Host) ReadFile(path string) string {
	h.lab.t.Helper()
	return h.Run("cat", path).OK().Stdout
}

// CopyTo copies a file of this host to another, as an administrator would with
// scp.
func (h *Host) CopyTo(to *Host, path string) {
	h.lab.t.Helper()
	to.WriteFile(path, h.ReadFile(path))
}
