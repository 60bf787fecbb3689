package login

import (
	"errors"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// prepareProcess sets up the login process. It adopts orphans, because pam_systemd moves
// them out of the control group by which a kill would find them. It is not dumpable, so
// that the account's other processes cannot take its descriptors.
func prepareProcess() error {
	_ = os.WriteFile("/proc/self/comm", []byte("fleet-login"), 0) // only for ps
	inherited, err := os.ReadDir("/proc/self/fd")
	for _, entry := range inherited {
		if fd, err := strconv.Atoi(entry.Name()); err == nil {
			unix.CloseOnExec(fd)
		}
	}

	adoptErr := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
	dumpErr := unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0)
	return errors.Join(err, adoptErr, dumpErr)
}

func executable() (string, error) { return "/proc/self/exe", nil }
