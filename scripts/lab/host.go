//go:build linux

package lab

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// Host is one simulated host: a set of Linux namespaces and cgroups that host.sh sets up. In this
// file, "the machine" is the real system that runs the test.
type Host struct {
	lab    *Lab
	name   string
	number int // last part of the host's addresses; starts at 1, and Move changes it

	mu      sync.Mutex // guards:
	bootPID int        // PID of the process that booted the host; 0 if it is off
	count   int        // counter for log file names
}

// Name returns the host name.
func (h *Host) Name() string { return h.name }

// Addresses are the host's addresses, IPv4 before IPv6.
func (h *Host) Addresses() []string {
	var list []string
	if h.lab.opts.Families != IPv6Only {
		list = append(list, fmt.Sprintf("10.77.0.%d", h.number))
	}
	if h.lab.opts.Families != IPv4Only {
		list = append(list, fmt.Sprintf("fd77::%x", h.number))
	}
	return list
}

// Move gives the host new addresses, 20 higher, as a new DHCP lease would. A powered-off host
// gets them at boot.
func (h *Host) Move() {
	h.lab.t.Helper()
	h.number += 20
	if h.pid() == 0 {
		return
	}

	steps := []string{"ip addr flush dev eth0 scope global"}
	for _, addr := range h.Addresses() {
		steps = append(steps, addAddressCommands(addr)...)
	}
	h.Sh(strings.Join(steps, " && ")).OK()
}

// addAddressCommands returns the shell commands that add an address and a default route through
// the lab's bridge.
func addAddressCommands(addr string) []string {
	if isIPv6 := strings.Contains(addr, ":"); isIPv6 {
		// nodad skips duplicate address detection, so that the address is usable at once.
		return []string{"ip addr add " + addr + "/64 nodad dev eth0", "ip route replace default via fd77::fe"}
	}
	return []string{"ip addr add " + addr + "/24 dev eth0", "ip route replace default via 10.77.0.254"}
}

// Address is the first of Addresses.
func (h *Host) Address() string { return h.Addresses()[0] }

// pid returns the outer PID of the host's init process, or 0 while it is off or booting.
func (h *Host) pid() int {
	h.mu.Lock()
	defer h.mu.Unlock()

	// Boot started nsenter, which starts host.sh, which starts unshare, which starts init. If any of
	// them is missing, firstChildPID returns 0 and the file below does not exist.
	scriptPID := firstChildPID(h.bootPID)
	unsharePID := firstChildPID(scriptPID)
	initPID := firstChildPID(unsharePID)

	// host.sh creates this file when it has set the host up.
	if _, err := os.Stat(fmt.Sprintf("/proc/%d/root/run/lab/up", initPID)); err != nil {
		return 0
	}
	return initPID
}

// script returns the command line that runs a stage of host.sh.
func (h *Host) script(stage string) []string {
	opts := h.lab.opts
	initSystem := "none"
	if opts.Systemd {
		initSystem = "systemd"
	}

	return []string{
		"/bin/sh", h.lab.path("host.sh"),
		stage,
		h.lab.dir,
		h.name,
		strconv.Itoa(h.number),
		string(opts.Families),
		strconv.FormatInt(opts.Disk, 10),
		initSystem,
		opts.Roots[h.name] + "/",
		opts.Images,
	}
}

// install creates the host's disk and cgroups, before its first boot.
func (h *Host) install() {
	h.lab.t.Helper()
	h.lab.runInOuterNamespaces("", h.script("install")...)
	for _, g := range h.lab.groups {
		h.lab.check(os.Mkdir(filepath.Join(g, h.name), 0o755))
	}
}

// groups are the host's control groups, one in each hierarchy. The host sees
// them as the root of that hierarchy.
func (h *Host) groups() []string {
	list := make([]string, len(h.lab.groups))
	for i, g := range h.lab.groups {
		list[i] = filepath.Join(g, h.name)
	}
	return list
}

// Boot switches the host on and waits until it can be used. With systemd that
// is when it has reached its target.
func (h *Host) Boot() {
	h.lab.t.Helper()
	if h.pid() != 0 {
		h.lab.t.Fatalf("lab: %s is on", h.name)
	}

	args := append([]string{"unshare", "--net"}, h.script("wire")...)
	cmd := h.lab.outerNamespaceCommand(h.groups(), args...)
	log := h.openLog("boot")
	cmd.Stdout, cmd.Stderr = log, log
	ended := h.lab.start(cmd)
	log.Close()

	h.mu.Lock()
	h.bootPID = cmd.Process.Pid
	h.mu.Unlock()

	const noPreviousPID = 0
	h.waitForBoot(noPreviousPID, func() {
		select {
		case <-ended:
			b, _ := os.ReadFile(log.Name())
			h.lab.t.Fatalf("lab: %s did not boot: %s", h.name, b)
		default:
		}
	})
}

// waitForBoot waits until the host has an init process other than previousPID, and is ready. It
// calls failIfDead on each poll for that process, so that a failed boot need not time out.
func (h *Host) waitForBoot(previousPID int, failIfDead func()) {
	h.lab.t.Helper()
	h.lab.waitFor(h.name+" to boot", func() bool {
		failIfDead()
		initPID := h.pid()
		return initPID != 0 && initPID != previousPID
	})

	if h.lab.opts.Systemd {
		h.lab.waitFor(h.name+": systemd", func() bool {
			state := strings.TrimSpace(h.Run("systemctl", "is-system-running", "--wait").Stdout)
			return state == "running" || state == "degraded"
		})
	}
}

// Restart reboots the host with "shutdown -r" and waits until it is ready. It requires systemd.
func (h *Host) Restart() {
	h.lab.t.Helper()
	before := h.pid()
	h.Run("shutdown", "-r", "now") // may be killed before it returns
	h.waitForBoot(before, func() {})
}

// PowerOff kills all of the host's processes at once. Its disk persists for the next Boot.
func (h *Host) PowerOff() {
	h.lab.t.Helper()
	initPID := h.pid()
	if initPID == 0 {
		h.lab.t.Fatalf("lab: %s is off", h.name)
	}

	h.lab.check(syscall.Kill(initPID, syscall.SIGKILL))
	h.lab.waitFor(h.name+" to be off", func() bool { return len(h.processes(nil)) == 0 })
	h.mu.Lock()
	h.bootPID = 0
	h.mu.Unlock()

	// Delete the link explicitly, because traffic in flight can keep the namespace alive for minutes.
	h.lab.runInOuterNamespaces("", "sh", "-c", `ip link del "$1" 2>/dev/null || true`, "sh", h.name)
}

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

// process is one process of a host, as the machine sees it.
type process struct {
	pid  int
	args []string
}

// processes returns the host's processes that match keep, or all if keep is nil.
func (h *Host) processes(keep func(process) bool) []process {
	h.lab.t.Helper()
	seen := map[int]bool{} // each hierarchy lists the same processes
	var list []process
	for _, group := range h.groups() {
		for _, pid := range h.pidsBelow(group) {
			if seen[pid] {
				continue
			}
			seen[pid] = true

			line, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
			if err != nil {
				continue // it has exited
			}
			p := process{pid: pid, args: strings.Split(strings.TrimRight(string(line), "\x00"), "\x00")}
			if keep == nil || keep(p) {
				list = append(list, p)
			}
		}
	}
	return list
}

// pidsBelow returns the PIDs in a cgroup and its descendants. It ignores groups that are removed
// while it reads them.
func (h *Host) pidsBelow(group string) (pids []int) {
	h.lab.t.Helper()
	err := filepath.WalkDir(group, func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() || d.Name() != "cgroup.procs" {
			return nil
		}
		procs, err := os.ReadFile(path)
		if err != nil {
			return nil
		}

		for field := range strings.FieldsSeq(string(procs)) {
			if pid, err := strconv.Atoi(field); err == nil {
				pids = append(pids, pid)
			}
		}
		return nil
	})
	h.lab.check(err)
	return pids
}
