//go:build !linux

package paramendpoint

import (
	"net"

	"fleet/node/fleet"
)

// uidOf always fails: identifying the peer's account is only supported on Linux.
func uidOf(net.Conn) (uint32, error) {
	return 0, fleet.Errorf(fleet.Unavailable, "not supported on this operating system")
}
