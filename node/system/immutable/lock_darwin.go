package immutable

import "golang.org/x/sys/unix"

func lockOf(path string) (_ lock, locked bool) {
	var stat unix.Stat_t
	if unix.Lstat(path, &stat) != nil {
		return lock{}, false
	}

	switch {
	case stat.Flags&(unix.UF_IMMUTABLE|unix.SF_IMMUTABLE) != 0:
		return lock{"immutable", "chflags nouchg,noschg"}, true
	case stat.Flags&(unix.UF_APPEND|unix.SF_APPEND) != 0:
		return lock{"append-only", "chflags nouappnd,nosappnd"}, true
	}
	return lock{}, false
}
