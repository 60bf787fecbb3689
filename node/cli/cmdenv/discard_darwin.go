package cmdenv

import (
	"os"

	"golang.org/x/sys/unix"
)

// DiscardInput drops what was typed at a terminal but not yet read.
func DiscardInput(terminal *os.File) {
	_ = unix.IoctlSetPointerInt(int(terminal.Fd()), unix.TIOCFLUSH, unix.TCIFLUSH) // the command has already failed
}
