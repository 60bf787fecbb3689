//go:build linux

package lab

// This file boots and powers off a simulated host, and assigns its addresses.

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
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
	slowTap string     // the device that connects the host to the lab's bridge after Degrade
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
	h.slowTap = ""
	h.mu.Unlock()

	// Delete the link explicitly, because traffic in flight can keep the namespace alive for minutes.
	h.lab.runInOuterNamespaces("", "sh", "-c", `ip link del "$1" 2>/dev/null || true`, "sh", h.name)
}
