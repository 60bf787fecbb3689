package inventory

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"fleet/node/spec/inventoryspec"
	"fleet/node/system/sysfile"
)

// ports lists the listening sockets, and finds their programs through open file descriptors.
func (h host) ports(ctx context.Context) ([]inventoryspec.Port, error) {
	var sockets []sysfile.Socket
	for _, table := range []string{"tcp", "tcp6", "udp", "udp6"} {
		f, err := h.open("/proc/net/" + table)
		if err != nil {
			continue // a kernel without IPv6
		}
		err = eachLine(f, func(line []byte) {
			if s, ok := sysfile.ParseSocket(table, string(line)); ok && s.Listening && len(sockets) <= inventoryspec.MaxRows {
				sockets = append(sockets, s)
			}
		})
		f.Close() //nolint:errcheck // read only
		if err != nil {
			return nil, fmt.Errorf("/proc/net/%s: %w", table, err)
		}
	}

	holders, err := h.findSocketProcesses(ctx, sockets)
	if err != nil {
		return nil, err
	}

	names := h.names("/etc/passwd")
	var list []inventoryspec.Port
	byProcess := map[string]inventoryspec.Port{}
	for _, s := range sockets {
		p := inventoryspec.Port{
			Protocol: s.Protocol,
			Address:  s.Address,
			Port:     inventoryspec.N(s.Port),
			Owner:    cmp.Or(names[s.UID], s.UID),
		}
		pid := holders[s.Inode]
		if same, ok := byProcess[pid]; ok {
			p.Program, p.Service = same.Program, same.Service
		} else if pid != "" {
			p.Program = h.line("/proc/" + pid + "/comm")
			p.Service = h.serviceOf(pid)
			byProcess[pid] = p
		}
		list = append(list, p)
	}

	// The padding makes port numbers sort numerically.
	sortKey := func(p inventoryspec.Port) string {
		return fmt.Sprintf("%5s %s %s %s", p.Port, p.Protocol, p.Address, p.Program)
	}
	slices.SortFunc(list, func(a, b inventoryspec.Port) int { return strings.Compare(sortKey(a), sortKey(b)) })
	return slices.Compact(list), nil // several sockets can share a port
}

// findSocketProcesses searches /proc for a process that has each socket open. It stops once every socket
// is matched.
func (h host) findSocketProcesses(ctx context.Context, sockets []sysfile.Socket) (map[string]string, error) {
	wanted := map[string]bool{}
	for _, s := range sockets {
		wanted[s.Inode] = true
	}

	found := map[string]string{}
	processes, err := h.list("/proc")
	if err != nil {
		return nil, err
	}
	for _, p := range processes {
		if _, err := strconv.Atoi(p.Name()); err != nil || len(wanted) == 0 {
			continue
		}
		if err := ctx.Err(); err != nil {
			return nil, err
		}

		folder := h.path("/proc/" + p.Name() + "/fd")
		files, err := os.ReadDir(folder)
		if err != nil {
			continue // the process has exited, or belongs to another user
		}
		for _, f := range files {
			if f.Type()&fs.ModeSymlink == 0 {
				continue
			}
			to, err := os.Readlink(filepath.Join(folder, f.Name()))
			if err != nil {
				continue
			}
			if inode, ok := strings.CutPrefix(to, "socket:["); ok {
				inode = strings.TrimSuffix(inode, "]")
				if wanted[inode] {
					found[inode] = p.Name()
					delete(wanted, inode)
				}
			}
		}
	}
	return found, nil
}

// serviceOf returns the unit that a process belongs to, from its cgroup.
func (h host) serviceOf(pid string) string {
	lines, err := h.lines("/proc/" + pid + "/cgroup")
	if err != nil {
		return ""
	}
	for _, line := range lines {
		for _, part := range slices.Backward(strings.Split(line, "/")) {
			if strings.HasSuffix(part, ".service") {
				return part
			}
		}
	}
	return ""
}
