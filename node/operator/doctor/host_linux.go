package doctor

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"fleet/node/system/sysfile"
)

// checkMount checks the mount options of dir's file system, and whether this user can write to dir.
func checkMount(dir string) (state State, text, remedy string) {
	var fsys unix.Statfs_t
	err := unix.Statfs(dir, &fsys)
	switch {
	case err != nil:
		return Problem, fmt.Sprintf("%s: %v", dir, err), "check the data-dir setting"
	case fsys.Flags&unix.ST_RDONLY != 0:
		return Problem, dir + " is on a file system that is mounted read-only",
			"remount it read-write, or choose another directory with --data-dir DIR"
	case unix.Access(dir, unix.W_OK) != nil:
		return Problem, dir + " is not writable by this user", "use sudo, or choose another directory with --data-dir DIR"
	case fsys.Flags&unix.ST_NOEXEC != 0:
		return Warning, dir + " is on a file system mounted noexec: scripts with a #! line cannot run from it",
			"remount it with exec, or choose another directory with --data-dir DIR"
	}
	return OK, "", ""
}

// checkClock checks whether the kernel reports the system clock as synchronized.
func (e *examination) checkClock() {
	var t unix.Timex
	state, err := unix.Adjtimex(&t)
	switch {
	case err != nil:
		e.add("clock", Skipped, fmt.Sprintf("cannot read the clock synchronization status: %v", err), "")
	case state == unix.TIME_ERROR || t.Status&unix.STA_UNSYNC != 0:
		e.add("clock", Warning, "this host's clock is not synchronized: "+e.Now().UTC().Format("2006-01-02 15:04:05 UTC"),
			"install chrony or turn on systemd-timesyncd: timedatectl set-ntp true")
	default:
		e.add("clock", OK, "synchronized: "+e.Now().UTC().Format("2006-01-02 15:04:05 UTC"), "")
	}
}

func (e *examination) checkPolicies(ctx context.Context) {
	e.checkSELinux()
	e.checkFapolicyd(ctx)
	if active := firewalls(); len(active) > 0 {
		e.add("firewall", OK, strings.Join(active, ", ")+" is active on this host; it must allow TCP and UDP on fleet's port", "")
	}
}

// firewalls returns the firewalls that appear to be active, based on their files.
func firewalls() []string {
	var active []string
	if _, err := os.Stat("/run/firewalld"); err == nil {
		active = append(active, "firewalld")
	}
	if conf, err := os.ReadFile("/etc/ufw/ufw.conf"); err == nil && bytes.Contains(conf, []byte("ENABLED=yes")) {
		active = append(active, "ufw")
	}
	return active
}

// firewallRule returns the command that opens a port in this host's firewall.
func firewallRule(port string) string {
	for _, f := range firewalls() {
		switch f {
		case "firewalld":
			return fmt.Sprintf("firewall-cmd --permanent --add-port=%s/tcp --add-port=%s/udp && firewall-cmd --reload", port, port)
		case "ufw":
			return fmt.Sprintf("ufw allow %s", port)
		}
	}
	return fmt.Sprintf("nft insert rule inet filter input meta l4proto '{ tcp, udp }' th dport %s accept (use the table and chain from \"nft "+
		"list ruleset\", and also add the rule to your nftables configuration file)", port)
}

// portInodes returns the inodes of the sockets that listen on a port.
func portInodes(port uint16) map[string]bool {
	inodes := map[string]bool{}
	for _, table := range []string{"tcp", "tcp6", "udp", "udp6"} {
		b, err := os.ReadFile("/proc/net/" + table)
		if err != nil {
			continue // this address family is not available
		}

		for line := range strings.Lines(string(b)) {
			s, ok := sysfile.ParseSocket(table, line)
			if !ok || s.Port != port {
				continue
			}
			if s.Listening || s.Protocol == "udp" {
				inodes[s.Inode] = true
			}
		}
	}
	return inodes
}

// portOwner names the process that has a port open, "" if it cannot be seen.
func portOwner(port uint16) string {
	inodes := portInodes(port)
	if len(inodes) == 0 {
		return ""
	}

	processes, err := filepath.Glob("/proc/[0-9]*")
	if err != nil {
		return ""
	}
	for _, dir := range processes {
		files, err := os.ReadDir(filepath.Join(dir, "fd"))
		if err != nil {
			continue // the process belongs to another user, or has exited
		}

		for _, f := range files {
			link, err := os.Readlink(filepath.Join(dir, "fd", f.Name()))
			if err != nil {
				continue
			}
			inode, ok := strings.CutPrefix(link, "socket:[")
			if ok && inodes[strings.TrimSuffix(inode, "]")] {
				return describeProcess(dir)
			}
		}
	}
	return ""
}

func describeProcess(dir string) string {
	name, err := os.ReadFile(filepath.Join(dir, "comm"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		name = []byte("?")
	}
	return fmt.Sprintf("process %s (%s)", filepath.Base(dir), strings.TrimSpace(string(name)))
}
