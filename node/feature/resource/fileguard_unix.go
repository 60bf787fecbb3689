//go:build unix

package resource

// Changes of files that can cut the host off from the fleet.

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"fleet/node/lib/private"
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

func (f *fileSpec) guarded() bool {
	if f.guard != "" {
		return f.guard == "true"
	}
	if runtime.GOOS == "darwin" { // /etc is a link to /private/etc, and names ignore case
		path := strings.TrimPrefix(strings.ToLower(f.path), "/private")
		return path == "/etc/hosts" || strings.HasPrefix(path, "/etc/resolver/")
	}
	name, _, _ := strings.Cut(strings.TrimSuffix(f.service.unit, ".service"), "@")
	return slices.Contains(networkServices, name) || slices.ContainsFunc(networkPaths, func(p string) bool { return strings.HasPrefix(f.path, p) })
}

// undoFor returns the undo record that restores an entry's current state.
func (f *fileSpec) undoFor(e *entry) (u undo, err error) {
	p := e.permissions()
	switch kind := e.kind(); {
	case e.movable || e.exposed(): // a rollback reopens the path, which another user could redirect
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

func (f savedFile) restore() error {
	dir := filepath.Dir(f.Path)
	if f.Absent {
		if err := os.Remove(f.Path); errors.Is(err, fs.ErrNotExist) {
			return nil
		} else if err != nil {
			return err
		}
		return private.SyncDir(dir)
	}
	temp, err := os.CreateTemp(dir, ".fleet-*")
	if err != nil {
		return err
	}
	defer os.Remove(temp.Name())
	_, err = temp.Write(f.Content)
	if err = errors.Join(err, temp.Chown(f.UID, f.GID), temp.Chmod(f.Mode), temp.Sync(), temp.Close()); err != nil {
		return err
	}
	if err := os.Rename(temp.Name(), f.Path); err != nil {
		return err
	}
	return private.SyncDir(dir)
}
