package inventory

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// socket is a line of the kernel's tables of sockets.
type socket struct {
	protocol, address string
	port              uint16
	uid, inode        string
}

// ports lists what listens, and finds the programs by what they have open.
func (h host) ports(ctx context.Context) ([]Port, error) {
	var sockets []socket
	for _, table := range []string{"tcp", "tcp6", "udp", "udp6"} {
		f, err := h.open("/proc/net/" + table)
		if err != nil {
			continue // a kernel without IPv6
		}
		err = eachLine(f, func(line []byte) {
			if s, ok := parseSocket(strings.TrimSuffix(table, "6"), string(line)); ok && len(sockets) <= MaxRows {
				sockets = append(sockets, s)
			}
		})
		f.Close() //nolint:errcheck // read only
		if err != nil {
			return nil, fmt.Errorf("/proc/net/%s: %w", table, err)
		}
	}
	holders, err := h.holders(ctx, sockets)
	if err != nil {
		return nil, err
	}
	names := h.names("/etc/passwd")
	var list []Port
	for _, s := range sockets {
		p := Port{Protocol: s.protocol, Address: s.address, Port: N(s.port), Owner: names[s.uid]}
		if p.Owner == "" {
			p.Owner = s.uid
		}
		if pid := holders[s.inode]; pid != "" {
			p.Program, p.Service = h.line("/proc/"+pid+"/comm"), h.serviceOf(pid)
		}
		list = append(list, p)
	}
	slices.SortFunc(list, func(a, b Port) int {
		return strings.Compare(fmt.Sprintf("%5s %s %s %s", a.Port, a.Protocol, a.Address, a.Program), fmt.Sprintf("%5s %s %s %s", b.Port, b.Protocol, b.Address, b.Program))
	})
	return slices.Compact(list), nil // many may share one port
}

// parseSocket reads a line of /proc/net/tcp and its like, if it listens: for UDP,
// which has no such state, that it is connected with nobody.
func parseSocket(protocol, line string) (socket, bool) {
	const listens, unconnected = "0A", "07"
	f := strings.Fields(line)
	if len(f) < 10 || (protocol == "tcp" && f[3] != listens) || (protocol == "udp" && f[3] != unconnected) {
		return socket{}, false
	}
	address, port, ok := strings.Cut(f[1], ":")
	if !ok {
		return socket{}, false
	}
	number, err := strconv.ParseUint(port, 16, 16)
	ip := kernelIP(address)
	if err != nil || ip == nil {
		return socket{}, false
	}
	return socket{protocol: protocol, address: ip.String(), port: uint16(number), uid: f[7], inode: f[9]}, true
}

// kernelIP reads an address as the kernel prints it: in words of four bytes, each
// as the number that this processor takes it for. Nil if it is none.
func kernelIP(digits string) net.IP {
	ip, err := hex.DecodeString(digits)
	if err != nil || (len(ip) != net.IPv4len && len(ip) != net.IPv6len) {
		return nil
	}
	for word := range slices.Chunk(ip, 4) {
		binary.NativeEndian.PutUint32(word, binary.BigEndian.Uint32(word))
	}
	return ip
}

// holders finds a process for each socket. It stops when it has all.
func (h host) holders(ctx context.Context, sockets []socket) (map[string]string, error) {
	wanted := map[string]bool{}
	for _, s := range sockets {
		wanted[s.inode] = true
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
			continue // it has ended, or is another's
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

// serviceOf is the unit that a process belongs to, by its control group.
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
