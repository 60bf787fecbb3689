package process

import (
	"errors"

	"golang.org/x/sys/unix"
)

// awaitExit waits for the child to exit without reaping it.
func awaitExit(pid int) {
	for {
		err := unix.Waitid(unix.P_PID, pid, nil, unix.WEXITED|unix.WNOWAIT, nil)
		if !errors.Is(err, unix.EINTR) {
			return
		}
	}
}
