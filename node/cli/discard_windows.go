package cli

import (
	"os"

	"golang.org/x/sys/windows"
)

// discardInput drops what was typed at a terminal but not yet read.
func discardInput(terminal *os.File) {
	_ = windows.FlushConsoleInputBuffer(windows.Handle(terminal.Fd())) // the command has already failed
}
