package paramendpoint

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"unsafe"

	"golang.org/x/sys/unix"
)

// peerOf asks the kernel for the peer of a local connection. pid is 0 for TCP.
func peerOf(c net.Conn) (uid uint32, pid int, _ error) {
	if local, ok := c.(*net.UnixConn); ok {
		return unixPeer(local)
	}

	near, err := netip.ParseAddrPort(c.LocalAddr().String())
	if err != nil {
		return 0, 0, err
	}
	far, err := netip.ParseAddrPort(c.RemoteAddr().String())
	if err != nil {
		return 0, 0, err
	}
	uid, err = tcpUID(far, near)
	return uid, 0, err
}

func unixPeer(c *net.UnixConn) (uid uint32, pid int, _ error) {
	raw, err := c.SyscallConn()
	if err != nil {
		return 0, 0, err
	}

	var cred *unix.Ucred
	var failed error
	err = raw.Control(func(fd uintptr) {
		cred, failed = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
	})
	if err != nil {
		return 0, 0, err
	}
	if failed != nil {
		return 0, 0, failed
	}
	return cred.Uid, int(cred.Pid), nil
}

// inetDiagRequest is a netlink header followed by inet_diag_req_v2 (linux/inet_diag.h). Ports
// and addresses are in network byte order.
type inetDiagRequest struct {
	header             unix.NlMsghdr
	family, protocol   uint8
	extensions, unused uint8
	states             uint32
	near, far          [2]byte // ports
	nearIP, farIP      [16]byte
	device             uint32
	cookie             [2]uint32
}

// The offsets of the fields of inet_diag_msg that are read, and its size, in bytes.
const (
	diagState = 1
	diagUID   = 64
	diagInode = 68
	diagSize  = 72
)

// tcpUID returns the owner of the socket that connected from far to near. It fails for a
// closed socket, which the kernel would report as owned by root.
func tcpUID(far, near netip.AddrPort) (uint32, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return 0, fmt.Errorf("query socket owner: %w", err)
	}
	defer unix.Close(fd) //nolint:errcheck // nothing is lost
	if err := unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Sec: 1}); err != nil {
		return 0, fmt.Errorf("query socket owner: %w", err)
	}

	const size = int(unsafe.Sizeof(inetDiagRequest{}))
	req := inetDiagRequest{
		header:   unix.NlMsghdr{Len: uint32(size), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST},
		family:   unix.AF_INET,
		protocol: unix.IPPROTO_TCP,
		states:   1 << unix.BPF_TCP_ESTABLISHED,
		cookie:   [2]uint32{^uint32(0), ^uint32(0)}, // INET_DIAG_NOCOOKIE
	}
	if far.Addr().Is6() && !far.Addr().Is4In6() {
		req.family = unix.AF_INET6
	}

	// The query is for the caller's socket, whose near end is our far end.
	copy(req.nearIP[:], far.Addr().Unmap().AsSlice())
	copy(req.farIP[:], near.Addr().Unmap().AsSlice())
	binary.BigEndian.PutUint16(req.near[:], far.Port())
	binary.BigEndian.PutUint16(req.far[:], near.Port())
	encoded := unsafe.Slice((*byte)(unsafe.Pointer(&req)), size)
	if err := unix.Sendto(fd, encoded, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}); err != nil {
		return 0, fmt.Errorf("query socket owner: %w", err)
	}

	b := make([]byte, 4096)
	n, _, err := unix.Recvfrom(fd, b, 0)
	if err != nil {
		return 0, fmt.Errorf("query socket owner: %w", err)
	}
	const typeOffset = 4 // of nlmsg_type in the netlink header
	if n < unix.SizeofNlMsghdr+4 || binary.NativeEndian.Uint16(b[typeOffset:]) != unix.SOCK_DIAG_BY_FAMILY {
		return 0, errors.New("query socket owner: the kernel does not list the caller's connection")
	}

	b = b[unix.SizeofNlMsghdr:n]
	established := len(b) >= diagSize && b[diagState] == unix.BPF_TCP_ESTABLISHED
	if !established || binary.NativeEndian.Uint32(b[diagInode:]) == 0 {
		return 0, errors.New("the connection is closed")
	}
	return binary.NativeEndian.Uint32(b[diagUID:]), nil
}
