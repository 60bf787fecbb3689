package localapi

import (
	"errors"
	"fmt"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// uidOf returns the peer's user ID at the time it connected.
func uidOf(fd int) (int, error) {
	cred, err := unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED)
	if err != nil {
		return -1, err
	}
	return int(cred.Uid), nil
}

// sameNamespace checks that the peer is in this process's user namespace. The kernel
// translates user IDs, but a container may map its root to the host's root, and must not be
// treated as the host's administrator.
func sameNamespace(fd int) error {
	cred, err := unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED)
	if err != nil {
		return err
	}
	if cred.Pid <= 0 {
		return errors.New("the calling process is not visible to the agent")
	}

	// PIDs can be reused. On Linux 6.5 and later, a pidfd confirms that the inspected process is
	// still the caller.
	pidfd, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_PEERPIDFD)
	switch {
	case err == nil:
		defer unix.Close(pidfd) //nolint:errcheck // nothing was written to it
	case errors.Is(err, unix.ENOPROTOOPT):
		pidfd = -1
	default:
		return err
	}

	own, err := os.Stat("/proc/self/ns/user")
	if errors.Is(err, os.ErrNotExist) {
		return nil // a kernel without user namespaces
	}
	if err != nil {
		return err
	}

	its, err := os.Stat("/proc/" + strconv.Itoa(int(cred.Pid)) + "/ns/user")
	if errors.Is(err, os.ErrPermission) && os.Geteuid() != 0 {
		// Only root can inspect fleet's client, which is not dumpable. The caller has this
		// agent's account, so it already has access to the agent's files.
		return nil
	}
	if err != nil {
		return fmt.Errorf("user namespace of the caller: %w", err)
	}

	// Check this last: if the caller still exists, its PID was not reused during the Stat.
	if pidfd >= 0 {
		if err := unix.PidfdSendSignal(pidfd, 0, nil, 0); errors.Is(err, unix.ESRCH) {
			return errors.New("the calling process has exited")
		}
	}
	if !os.SameFile(own, its) {
		return errors.New("the caller is in another user namespace")
	}
	return nil
}
