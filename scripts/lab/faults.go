//go:build linux

package lab

import (
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// A direction is the traffic from one host to another. All hosts are attached to one bridge, through
// interfaces that have their names. The bridge drops the directions in the nftables set "cut", which
// world.sh creates outside the hosts, so they can neither see nor undo a partition.
type direction struct{ from, to *Host }

// CutOneWay drops traffic from one host to another, but not the reverse.
func (l *Lab) CutOneWay(from, to *Host) {
	l.t.Helper()
	l.changeCutSet("add", direction{from, to})
}

// Cut drops traffic between two hosts in both directions.
func (l *Lab) Cut(a, b *Host) {
	l.t.Helper()
	l.changeCutSet("add", direction{a, b}, direction{b, a})
}

// Isolate cuts a host from the given hosts, or from all others.
func (l *Lab) Isolate(h *Host, from ...*Host) {
	l.t.Helper()
	if len(from) == 0 {
		from = l.hosts
	}
	l.Split([]*Host{h}, from)
}

// Split cuts every host of one side from every host of the other.
func (l *Lab) Split(a, b []*Host) {
	l.t.Helper()
	var directions []direction
	for _, x := range a {
		for _, y := range b {
			if x != y {
				directions = append(directions, direction{x, y}, direction{y, x})
			}
		}
	}
	l.changeCutSet("add", directions...)
}

// Join restores traffic between two hosts after Cut, CutOneWay, Isolate or Split.
func (l *Lab) Join(a, b *Host) {
	l.t.Helper()
	// Add the elements first, because nft fails to delete missing ones.
	l.changeCutSet("add", direction{a, b}, direction{b, a})
	l.changeCutSet("delete", direction{a, b}, direction{b, a})
}

// Heal removes all partitions. It does not undo host firewalls, throttling or full disks.
func (l *Lab) Heal() {
	l.t.Helper()
	l.runInOuterNamespaces("flush set bridge lab cut\n", "nft", "-f", "-")
}

// changeCutSet adds or deletes elements of the set "cut", with an nft command such as:
//
//	add element bridge lab cut { "host1" . "host2", "host2" . "host1" }
func (l *Lab) changeCutSet(verb string, directions ...direction) {
	l.t.Helper()
	var list []string
	for _, d := range directions {
		list = append(list, fmt.Sprintf("%q . %q", d.from.bridgePort(), d.to.bridgePort()))
	}
	if len(list) > 0 {
		script := fmt.Sprintf("%s element bridge lab cut { %s }\n", verb, strings.Join(list, ", "))
		l.runInOuterNamespaces(script, "nft", "-f", "-")
	}
}

// firewall is the host's nftables template for DropInbound and ClosePort. Its first two lines remove
// any earlier rules. They declare the table before deleting it, because deleting a missing one fails.
const firewall = `
table inet firewall
delete table inet firewall
table inet firewall {
	chain input {
		type filter hook input priority 0; policy accept;
		iif lo accept
		ct state established,related accept
		icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert, nd-router-advert } accept
		%s
	}
}
`

// DropInbound installs a firewall that allows only outbound connections, as behind NAT or on a
// laptop. It replaces ClosePort.
func (h *Host) DropInbound() {
	h.lab.t.Helper()
	h.RunIn(Input{Stdin: fmt.Sprintf(firewall, "drop")}, "nft", "-f", "-").OK()
}

// ClosePort installs a firewall that silently drops TCP and UDP to these ports. It replaces
// DropInbound.
func (h *Host) ClosePort(ports ...int) {
	h.lab.t.Helper()
	var list []string
	for _, p := range ports {
		list = append(list, strconv.Itoa(p))
	}
	rule := fmt.Sprintf("meta l4proto { tcp, udp } th dport { %s } drop", strings.Join(list, ", "))
	h.RunIn(Input{Stdin: fmt.Sprintf(firewall, rule)}, "nft", "-f", "-").OK()
}

// OpenFirewall removes the host's firewall.
func (h *Host) OpenFirewall() {
	h.lab.t.Helper()
	h.RunIn(Input{Stdin: "table inet firewall\ndelete table inet firewall\n"}, "nft", "-f", "-").OK()
}

// Rate is a bandwidth in bits per second.
type Rate int64

// Bandwidth units.
const (
	Kbit Rate = 1000
	Mbit      = 1000 * Kbit
)

// Slow limits the host's bandwidth in both directions. 0 removes the limit.
func (h *Host) Slow(rate Rate) {
	h.lab.t.Helper()
	if rate == 0 {
		// Ignore errors, since there may be no limit to remove.
		h.Run("tc", "qdisc", "del", "dev", "eth0", "root")
		h.lab.runInOuterNamespaces("", "sh", "-c", `tc qdisc del dev "$1" root 2>/dev/null || true`, "sh", h.name)
		return
	}

	// A token bucket filter (tbf) limits only outgoing traffic, so both ends of the link need one.
	// The burst must exceed veth's 64 KiB segments, or they would never pass.
	bucket := []string{"root", "tbf", "rate", fmt.Sprintf("%dbit", rate), "burst", "70k", "latency", "400ms"}
	h.Run(append([]string{"tc", "qdisc", "replace", "dev", "eth0"}, bucket...)...).OK()
	h.lab.runInOuterNamespaces("", append([]string{"tc", "qdisc", "replace", "dev", h.name}, bucket...)...)
}

// ballast is the file with which FillDisk fills a disk.
const ballast = ".lab-ballast"

// FillDisk fills the disk that contains dir. /var/lib/fleet is a separate disk (Options.Disk);
// all other paths share one.
func (h *Host) FillDisk(dir string) {
	h.lab.t.Helper()
	file := path.Join(dir, ballast)

	// Large blocks are fast, and small ones take the space that they leave. Each dd runs until it fails.
	const fill = "dd if=/dev/zero of=%s bs=%s oflag=append conv=notrunc 2>/dev/null; "
	largeBlocks := fmt.Sprintf(fill, file, "1M")
	smallBlocks := fmt.Sprintf(fill, file, "4k")
	h.Sh(largeBlocks + smallBlocks + "true").OK()

	// A full disk may still create an empty file, so the script succeeds only if its file has content.
	const tryWrite = `echo x >"$1/.lab-probe"; r=$?; [ -s "$1/.lab-probe" ] && r=0 || r=1; rm -f "$1/.lab-probe"; exit $r`
	if r := h.Run("sh", "-c", tryWrite, "sh", dir); r.Code == 0 {
		h.lab.t.Fatalf("lab: %s: %s is not full", h.name, dir)
	}
}

// FreeDisk undoes FillDisk.
func (h *Host) FreeDisk(dir string) {
	h.lab.t.Helper()
	h.Run("rm", "-f", path.Join(dir, ballast)).OK()
}

// agents returns the host's agent processes, excluding CLI clients and the commands that fleet runs.
func (h *Host) agents() []process {
	h.lab.t.Helper()
	return h.processes(func(p process) bool {
		if len(p.args) < 2 || filepath.Base(p.args[0]) != "fleet" {
			return false
		}
		switch p.args[1] {
		case "agent":
			return true
		case "init", "join":
			return slices.Contains(p.args, "--foreground")
		}
		return false
	})
}

// signal sends a signal to fleet on the host.
func (h *Host) signal(sig syscall.Signal) {
	h.lab.t.Helper()
	agents := h.agents()
	if len(agents) == 0 {
		h.lab.t.Fatalf("lab: no fleet agent runs on %s", h.name)
	}
	for _, p := range agents {
		h.lab.check(syscall.Kill(p.pid, sig))
	}
}

// Kill sends SIGKILL to the host's agent. Its commands keep running, and systemd restarts it
// if it is a service.
func (h *Host) Kill() {
	h.lab.t.Helper()
	killed := map[int]bool{} // by PID
	for _, p := range h.agents() {
		killed[p.pid] = true
	}
	h.signal(syscall.SIGKILL)

	// systemd may already have started a new agent, so only the old PIDs count.
	h.lab.waitFor("fleet on "+h.name+" to be killed", func() bool {
		return !slices.ContainsFunc(h.agents(), func(p process) bool { return killed[p.pid] })
	})
}

// Pause stops fleet on the host (SIGSTOP): its connections stay open and
// nothing answers.
func (h *Host) Pause() {
	h.lab.t.Helper()
	h.signal(syscall.SIGSTOP)
}

// Resume continues a paused agent (SIGCONT).
func (h *Host) Resume() {
	h.lab.t.Helper()
	h.signal(syscall.SIGCONT)
}

// Running reports whether fleet runs on the host.
func (h *Host) Running() bool { return len(h.agents()) > 0 }

// SkewClock offsets the wall clock of the host's agent and CLI by d, in whole seconds.
// Monotonic time and timeouts are unaffected. It requires Options.Clocks.
func (h *Host) SkewClock(d time.Duration) {
	h.lab.t.Helper()
	if !h.lab.opts.Clocks {
		h.lab.t.Fatal("lab: SkewClock needs Options.Clocks")
	}

	// Replace the file atomically, because it is read concurrently.
	h.Sh(fmt.Sprintf("echo %d >%s.new && mv %s.new %s", int64(d/time.Second), clockFile, clockFile, clockFile)).OK()
	<-time.After(200 * time.Millisecond) // fleet polls the file every 100 ms
}
