package session

import "golang.org/x/sys/unix"

// How macOS keeps the modes of a terminal.
const (
	getModes, putModes = unix.TIOCGETA, unix.TIOCSETA
	noControl          = 255
)

type flags = uint64
