package termmodes

import "golang.org/x/sys/unix"

// termios constants for macOS.
const (
	getModes, putModes = unix.TIOCGETA, unix.TIOCSETA
	noControl          = 255
)

type flags = uint64
