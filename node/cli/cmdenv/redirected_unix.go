//go:build unix

package cmdenv

import (
	"errors"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// endsWithin reports whether a pipe or socket ends in time, without delivering any data.
func endsWithin(pipe *os.File, wait time.Duration) bool {
	deadline := time.Now().Add(wait)
	for {
		polled := []unix.PollFd{{Fd: int32(pipe.Fd()), Events: unix.POLLIN}}
		ready, err := unix.Poll(polled, int(max(0, time.Until(deadline).Milliseconds())))
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil || ready == 0 {
			return false
		}

		// A read would return at once, either with data or at the end.
		waiting, err := unix.IoctlGetInt(int(pipe.Fd()), bytesWaiting)
		return err == nil && waiting == 0
	}
}

// isForegroundJob reports whether a shell on the terminal runs this process as a job of its own.
// An interactive shell does that for a typed line, whereas a script shares its process group.
func isForegroundJob(terminal *os.File) bool {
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
