//go:build linux

package lab

// Other systems than the machine's: test beds, a virtual machine and a slow link.

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// Bed returns the root of a test bed, which bed.sh builds on first use. The test must run in
// this package's directory.
func Bed(t testing.TB, name string) string {
	t.Helper()
	Require(t, "debootstrap")

	var stderr bytes.Buffer
	cmd := exec.Command("./bed.sh", name)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		end := stderr.Bytes()[max(0, stderr.Len()-4000):]
		t.Fatalf("lab: bed.sh %s: %v\n%s", name, err, end)
	}
	return strings.TrimSpace(string(out))
}

// startInWorld starts a program beside the bridge, which runs until the lab is removed.
func (l *Lab) startInWorld(h *Host, args ...string) {
	l.t.Helper()
	cmd := l.outerNamespaceCommand(l.groups, args...)
	log := h.openLog(args[0])
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	l.start(cmd)
}

// addTap adds a tap device to a bridge.
func (l *Lab) addTap(name, bridge string) {
	l.t.Helper()
	l.runInOuterNamespaces("tuntap add "+name+" mode tap\nlink set "+name+" master "+bridge+" up\n", "ip", "-batch", "-")
}

var links atomic.Int64 // numbers the devices of Degrade

// Degrade delays each packet to and from a host, give or take a tenth, and drops a percentage of
// them. It lasts until the next call, or until the host is powered off. A partition applies to
// the host's current link, so call Degrade first.
func (h *Host) Degrade(delay time.Duration, lossPercent float64) {
	l := h.lab
	l.t.Helper()
	Require(l.t, "wirefilter", "dpipe")

	// The host moves to a bridge of its own, which wirefilter connects to the lab's.
	n := strconv.FormatInt(links.Add(1), 10)
	bridge := "slow" + n
	near := "near" + n
	far := "far" + n
	l.runInOuterNamespaces("link add "+bridge+" up type bridge\n", "ip", "-batch", "-")
	l.addTap(near, bridge)
	l.addTap(far, "lab0")

	ms := delay.Milliseconds()
	l.startInWorld(h, "dpipe",
		"vde_plug", "tap://"+near, "=",
		"wirefilter", "-d", fmt.Sprintf("%d+%d", ms, ms/10), "-l", fmt.Sprint(lossPercent), "=",
		"vde_plug", "tap://"+far)
	l.runInOuterNamespaces("", "ip", "link", "set", h.name, "master", bridge)

	h.mu.Lock()
	defer h.mu.Unlock()
	h.slowTap = far
}

// bridgePort returns the device through which a host's packets enter and leave the lab's bridge.
func (h *Host) bridgePort() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return cmp.Or(h.slowTap, h.name)
}

// VMAddress is the address of the virtual machine, whose name is vm.
const VMAddress = "10.77.0.201"

// StartVM boots the selinux bed in an emulator, and waits until via can run "ssh vm". Changes to
// its disk survive its reboots, but not the lab.
func (l *Lab) StartVM(bed string, via *Host) {
	l.t.Helper()
	l.bootVM(bed, via, "qemu-system-x86_64",
		"-cpu", "max",
		"-kernel", bed+".grub",
		"-drive", "file="+bed+".img,if=virtio,format=raw,snapshot=on")
}

// StartArm64VM is like StartVM, for the arm64 bed.
func (l *Lab) StartArm64VM(bed string, via *Host) {
	l.t.Helper()
	l.bootVM(bed, via, "qemu-system-aarch64",
		"-machine", "virt", "-smp", "2",
		"-cpu", "cortex-a72", // newer models have pointer authentication, which is slow to emulate
		"-kernel", bed+".kernel",
		"-append", "root=/dev/nvme0n1 rootwait rw console=ttyAMA0 quiet mitigations=off",
		"-drive", "file="+bed+".img,if=none,id=disk,format=raw,snapshot=on",
		"-device", "nvme,drive=disk,serial=lab")
}

// bootVM starts an emulator on the lab's network, and gives via the bed's ssh key.
func (l *Lab) bootVM(bed string, via *Host, emulator string, machineArgs ...string) {
	l.t.Helper()
	Require(l.t, emulator, "ssh")

	l.addTap("vm", "lab0")
	args := []string{
		emulator,
		"-accel", "tcg", "-m", "1536",
		"-nographic", "-monitor", "none",
		"-netdev", "tap,id=n,ifname=vm,script=no,downscript=no",
		"-device", "virtio-net-pci,netdev=n,romfile=",
		"-device", "virtio-rng-pci",
	}
	l.startInWorld(via, append(args, machineArgs...)...)

	key, err := os.ReadFile(bed + ".key")
	l.check(err)
	via.WriteFile("/root/.ssh/id_ed25519", string(key))
	via.WriteFile("/root/.ssh/config", "StrictHostKeyChecking no\nBatchMode yes\nLogLevel error\nHost vm\nHostName "+VMAddress+"\n")

	l.Wait("the virtual machine to boot", 15*time.Minute, func() bool {
		return via.Run("ssh", "-o", "ConnectTimeout=20", "vm", "systemctl is-system-running --wait; true").Code == 0
	})
}
