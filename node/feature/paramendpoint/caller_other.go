//go:build !linux

package paramendpoint

import (
	"net"

	"fleet/node/fleet"
)

// peerOf always fails: identifying the peer's account is only supported on Linux.
func peerOf(net.Conn) (uid uint32, pid int, _ error) {
	return 0, 0, fleet.Errorf(fleet.Unavailable, "not supported on this operating system")
}
