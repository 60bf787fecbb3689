package cmdenv

import (
	"os"

	"golang.org/x/sys/windows"
)

// DiscardInput drops what was typed at a terminal but not yet read.
func DiscardInput(terminal *os.File) {
	_ = windows.FlushConsoleInputBuffer(windows.Handle(terminal.Fd())) // the command has already failed
}
