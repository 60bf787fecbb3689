package session

import "golang.org/x/sys/unix"

// How Linux keeps the modes of a terminal.
const (
	getModes, putModes = unix.TCGETS, unix.TCSETS
	noControl          = 0
)

type flags = uint32
