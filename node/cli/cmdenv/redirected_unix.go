//go:build unix

package cmdenv

import (
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// HasPendingInput reports whether in has unread data, without consuming any.
func HasPendingInput(in io.Reader) bool {
	f, ok := in.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	switch {
	case err != nil || info.Mode()&os.ModeCharDevice != 0: // a terminal, /dev/null
		return false
	case info.Mode().IsRegular():
		at, err := f.Seek(0, io.SeekCurrent)
		return err == nil && at < info.Size()
	}
	polled := []unix.PollFd{{Fd: int32(f.Fd()), Events: unix.POLLIN}}
	n, err := unix.Poll(polled, 0)
	return err == nil && n == 1 && polled[0].Revents&unix.POLLIN != 0
}

// IsForegroundJob reports whether a shell on the terminal runs this process as a job of its own.
// An interactive shell does that for a typed line, whereas a script shares its process group.
func IsForegroundJob(terminal *os.File) bool {
	group := unix.Getpgrp()
	foreground, err := unix.IoctlGetInt(int(terminal.Fd()), unix.TIOCGPGRP)
	if err != nil || foreground != group {
		return false
	}

	// The first process of a session also has its own group, as with ssh -t or docker run -t.
	session, err := unix.Getsid(0)
	if err != nil || session == group {
		return false
	}

	parentGroup, err := unix.Getpgid(os.Getppid())
	return err == nil && parentGroup != group
}
