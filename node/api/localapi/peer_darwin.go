package localapi

import "golang.org/x/sys/unix"

// uidOf returns the peer's user ID at the time it connected.
func uidOf(fd int) (int, error) {
	cred, err := unix.GetsockoptXucred(fd, unix.SOL_LOCAL, unix.LOCAL_PEERCRED)
	if err != nil {
		return -1, err
	}
	return int(cred.Uid), nil
}

// sameNamespace always succeeds, because macOS has no user namespaces.
func sameNamespace(int) error { return nil }
