//go:build !linux

package transport

import (
	"net"
	"time"
)

func lastAcknowledged(*net.TCPConn) (time.Duration, bool) { return 0, false }
