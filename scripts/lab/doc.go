// Package lab runs several isolated hosts on one Linux machine for fault injection. Each has
// its own network link, root file system, package database, host name, cgroups and optionally
// systemd, and runs the real fleet binary. Tests can partition or throttle the network, fill
// disks, kill or pause agents, power off hosts and skew clocks.
//
//	l := lab.New(t, lab.Options{Hosts: 3, Systemd: true})
//	h := l.Hosts()
//	h[0].Fleet("init", "--name", "acme", "--root-key", "/media/acme.key").OK()
//	l.Cut(h[0], h[1])                   // both directions
//	l.CutOneWay(h[1], h[2])             // drop traffic from h[1] to h[2]
//	l.Isolate(h[0])                     // from all others
//	l.Heal()
//	h[2].DropInbound()                  // allow only outbound connections
//	h[1].Slow(2 * lab.Mbit)
//	h[1].FillDisk("/var/lib/fleet")     // the data directory is a small, separate disk
//	h[1].Pause(); h[1].Resume()         // SIGSTOP and SIGCONT to fleet
//	h[1].Kill()                         // SIGKILL to fleet
//	h[1].PowerOff(); h[1].Boot()        // kill all processes; the disk persists
//	h[1].SkewClock(-24 * time.Hour)     // only fleet's clock (Options.Clocks)
//
// It needs root, Linux with overlayfs, and ip, tc, nft, unshare, nsenter and setpriv (Debian:
// iproute2 nftables util-linux); terminals need tmux. Run the tests with "make test-lab".
//
// # Hosts
//
// The "world" (world.sh) is an outer PID, mount and network namespace that contains a bridge.
// Each host (host.sh) runs inside it, in its own PID, mount, network, UTS, IPC and cgroup
// namespaces. Its root is an overlay on the machine's /bin, /etc, /lib, /sbin, /usr and /var,
// without the machine's keys, password hashes, units, logs or spools. A host cannot set the
// machine's clock, load modules or change kernel settings. It is not a security boundary, so
// run only trusted code in it.
//
// A host can reboot itself ("shutdown -r now"). It shuts down cleanly and starts from its disk
// with a new boot ID and boot time. The kernel is shared, and the host's network and firewall
// settings persist.
//
// Host N (from 1) has the addresses 10.77.0.N and fd77::N, which exist only inside the lab.
// Partitions are bridge rules, one per direction, so they are independent of the hosts'
// firewalls. Throttling uses a token bucket at both ends of a link. Degrade adds latency and loss
// with wirefilter, because not every kernel has netem.
//
// # Cleanup
//
// Namespaces, mounts and addresses disappear with the lab's processes, which run in the
// cgroups fleetlab-PID-N below the test's. Only clean.sh removes a lab. It waits for EOF on a
// pipe from the test, so it runs when the test finishes, panics, is interrupted or gets
// SIGKILL. If both are killed, run "make lab-clean".
package lab
