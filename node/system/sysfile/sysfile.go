// Package sysfile parses files in which Linux describes a host: os-release, fstab,
// /proc/PID/mountinfo and the socket tables in /proc/net. Callers read the files.
package sysfile

import (
	"encoding/binary"
	"encoding/hex"
	"net"
	"slices"
	"strconv"
	"strings"
)

// OSRelease returns the variables of an os-release file, without their quotes.
func OSRelease(text string) map[string]string {
	values := map[string]string{}
	for line := range strings.Lines(text) {
		name, value, ok := strings.Cut(strings.TrimSpace(line), "=")
		if !ok || strings.HasPrefix(name, "#") {
			continue
		}
		switch n := len(value); {
		case n >= 2 && value[0] == '"' && value[n-1] == '"':
			values[name] = unescapeQuoted.Replace(value[1 : n-1])
		case n >= 2 && value[0] == '\'' && value[n-1] == '\'':
			values[name] = value[1 : n-1]
		default:
			values[name] = strings.Trim(value, `"'`) // tolerate an unmatched quote
		}
	}
	return values
}

var unescapeQuoted = strings.NewReplacer(`\"`, `"`, `\$`, `$`, "\\`", "`", `\\`, `\`)

// Mount is a line of mountinfo.
type Mount struct {
	Device, Root, Path, Options, Type, Source string
	SuperOptions                              string // empty if the line has none
}

// ParseMount parses "36 35 98:0 /root /path options ... - type source options".
func ParseMount(line string) (Mount, bool) {
	before, after, _ := strings.Cut(line, " - ")
	left := strings.Fields(before)
	right := append(strings.Fields(after), "") // SuperOptions may be missing
	if len(left) < 6 || len(right) < 3 {
		return Mount{}, false
	}
	return Mount{
		Device:       left[2],
		Root:         unescape(left[3]),
		Path:         unescape(left[4]),
		Options:      left[5],
		Type:         right[0],
		Source:       unescape(right[1]),
		SuperOptions: right[2],
	}, true
}

// BootMounts returns the mount points in an fstab file, except those with the option noauto.
func BootMounts(fstab string) (paths []string) {
	for line := range strings.Lines(fstab) {
		fields := strings.Fields(line) // source, mount point, type, and optionally options
		if len(fields) < 3 || strings.HasPrefix(fields[0], "#") || !strings.HasPrefix(fields[1], "/") {
			continue
		}
		if len(fields) > 3 && slices.Contains(strings.Split(fields[3], ","), "noauto") {
			continue
		}
		paths = append(paths, unescape(fields[1]))
	}
	return paths
}

// unescape decodes the octal escapes of mountinfo and fstab.
func unescape(s string) string {
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		if s[i] == '\\' && i+3 < len(s) {
			if n, err := strconv.ParseUint(s[i+1:i+4], 8, 8); err == nil {
				b.WriteByte(byte(n))
				i += 3
				continue
			}
		}
		b.WriteByte(s[i])
	}
	return b.String()
}

// Socket is a line of a socket table.
type Socket struct {
	Protocol, Address string
	Port              uint16
	UID, Inode        string
	Listening         bool // UDP has no such state: there it means unconnected
}

// ParseSocket parses a line of /proc/net/TABLE, where table is tcp, tcp6, udp or udp6.
func ParseSocket(table, line string) (Socket, bool) {
	const listening, unconnected = "0A", "07"

	// The columns are slot, local address, remote address, state, queues, timer, retransmits, UID,
	// timeout and inode. An address is IP:PORT, in hex.
	f := strings.Fields(line)
	if len(f) < 10 {
		return Socket{}, false
	}
	address, digits, _ := strings.Cut(f[1], ":")
	port, err := strconv.ParseUint(digits, 16, 16)
	ip := KernelIP(address)
	if err != nil || ip == nil {
		return Socket{}, false
	}

	s := Socket{
		Protocol: strings.TrimSuffix(table, "6"),
		Address:  ip.String(),
		Port:     uint16(port),
		UID:      f[7],
		Inode:    f[9],
	}
	state := f[3]
	switch s.Protocol {
	case "tcp":
		s.Listening = state == listening
	case "udp":
		s.Listening = state == unconnected
	}
	return s, true
}

// KernelIP parses an address as /proc/net prints it: 32-bit words in hex, each in the
// host's byte order. It returns nil if digits is not an address.
func KernelIP(digits string) net.IP {
	ip, err := hex.DecodeString(digits)
	if err != nil || (len(ip) != net.IPv4len && len(ip) != net.IPv6len) {
		return nil
	}
	for word := range slices.Chunk(ip, 4) {
		binary.NativeEndian.PutUint32(word, binary.BigEndian.Uint32(word))
	}
	return ip
}
