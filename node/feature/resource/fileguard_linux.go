package resource

// Changes of files that can cut the host off from the fleet.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// networkPaths are prefixes of the paths of firewall and network configuration.
var networkPaths = []string{
	"/etc/nftables", "/etc/iptables", "/etc/ufw/", "/etc/default/ufw", "/etc/firewalld/",
	"/etc/sysconfig/nftables", "/etc/sysconfig/iptables", "/etc/sysconfig/ip6tables", "/etc/sysconfig/network",
	"/etc/network/", "/etc/netplan/", "/etc/systemd/network", "/etc/NetworkManager/", "/etc/wireguard/",
	"/etc/resolv.conf", "/etc/systemd/resolved.conf", "/etc/hosts", "/etc/nsswitch.conf",
}

var networkServices = []string{
	"nftables", "iptables", "ip6tables", "netfilter-persistent", "ufw", "firewalld",
	"networking", "network", "systemd-networkd", "systemd-resolved", "NetworkManager", "wicked", "wg-quick",
}

const maxSavedFile = 16 << 20 // bytes

func (f *fileSpec) guarded() bool {
	if f.guard != "" {
		return f.guard == "true"
	}
	name, _, _ := strings.Cut(strings.TrimSuffix(f.service.unit, ".service"), "@")
	return slices.Contains(networkServices, name) || slices.ContainsFunc(networkPaths, func(p string) bool { return strings.HasPrefix(f.path, p) })
}

// changeGuarded applies a change and its reload as one, under the guard. No reload is owed
// afterwards, because the guard rolls back an interrupted change.
func (f *fileSpec) changeGuarded(ctx context.Context, s *step, e *entry, c fileChange) error {
	what := strings.Join(c.what, ", ")
	reload, err := f.service.due(ctx, s)
	if err != nil {
		return err
	}
	if reload {
		what += ", " + f.service.String()
	}
	return s.change(what, func() error {
		u, err := f.undoFor(e)
		if err != nil {
			return err
		}
		if reload {
			u.Commands = append(u.Commands, []string{"systemctl", "daemon-reload"},
				[]string{"systemctl", "reset-failed", "--", f.service.unit}, []string{"systemctl", f.service.command(), "--", f.service.unit})
		}
		return f.apply(ctx, s, e, c, func(commit func() error) error {
			// The inputs name each stored secret and its version, but do not contain it.
			return s.guard.protect(ctx, s, guarded{ID: fmt.Sprint(s.Step.Inputs), Undo: u}, func() error {
				if err := commit(); err != nil || !reload {
					return err
				}
				return f.service.apply(ctx, s, true)
			})
		})
	})
}

// undoFor returns what restores an entry.
func (f *fileSpec) undoFor(e *entry) (u undo, err error) {
	p := e.permissions()
	switch kind := e.kind(); {
	case e.movable || e.exposed(): // the undo goes by path
		return u, errors.New("cannot prepare a rollback, because another user can write to a directory in the path; set guard to false")
	case kind == 0:
		u.Files = []savedFile{{Path: e.path, Absent: true}}
		return u, nil
	case kind == unix.S_IFLNK:
		u.Commands = [][]string{{"ln", "-sfn", "--", e.target, e.path}}
	case kind == unix.S_IFDIR:
		u.Commands = [][]string{{"install", "-d", "-o", fmt.Sprint(p.uid), "-g", fmt.Sprint(p.gid), "-m", fmt.Sprintf("%05o", p.mode), "--", e.path}}
	case kind != unix.S_IFREG || e.stat.Size > maxSavedFile:
		return u, fmt.Errorf("cannot prepare a rollback of a special file or of more than %d bytes; set guard to false", maxSavedFile)
	default:
		info, err := e.file.Stat()
		if err != nil {
			return u, err
		}
		content, err := e.content(maxSavedFile)
		if err != nil {
			return u, err
		}
		u.Files = []savedFile{{Path: e.path, Content: content, UID: p.uid, GID: p.gid, Mode: info.Mode()}}
	}
	if lookPath("restorecon") != "" {
		u.Commands = append(u.Commands, []string{"restorecon", "--", e.path})
	}
	return u, nil
}
