package cmdenv

import (
	"os"

	"golang.org/x/sys/unix"
)

// DiscardInput drops what was typed at a terminal but not yet read.
func DiscardInput(terminal *os.File) {
	_ = unix.IoctlSetInt(int(terminal.Fd()), unix.TCFLSH, unix.TCIFLUSH) // the command has already failed
}
