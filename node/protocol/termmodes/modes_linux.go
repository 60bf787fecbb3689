package termmodes

import "golang.org/x/sys/unix"

// termios constants for Linux.
const (
	getModes, putModes = unix.TCGETS, unix.TCSETS
	noControl          = 0
)

type flags = uint32
