//go:build !linux

package apps

import (
	"net"

	"fleet/node/fleet"
)

// uidOf has no answer: which account is at the other end, only Linux tells.
func uidOf(net.Conn) (uint32, error) {
	return 0, fleet.Errorf(fleet.Unavailable, "not supported on this operating system")
}
