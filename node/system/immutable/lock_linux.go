package immutable

import "golang.org/x/sys/unix"

func lockOf(path string) (_ lock, locked bool) {
	var stat unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, path, unix.AT_SYMLINK_NOFOLLOW, 0, &stat) != nil {
		return lock{}, false
	}

	switch {
	case stat.Attributes&unix.STATX_ATTR_IMMUTABLE != 0:
		return lock{"immutable", "chattr -i"}, true
	case stat.Attributes&unix.STATX_ATTR_APPEND != 0:
		return lock{"append-only", "chattr -a"}, true
	}
	return lock{}, false
}
