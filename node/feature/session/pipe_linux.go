package session

import (
	"os"

	"golang.org/x/sys/unix"
)

// enlargePipe lets a command with much output run longer between context switches.
func enlargePipe(f *os.File) {
	_ = control(f, func(fd int) error { // the default size also works
		_, err := unix.FcntlInt(uintptr(fd), unix.F_SETPIPE_SZ, maxBuffered/2)
		return err
	})
}
