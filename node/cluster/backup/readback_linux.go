package backup

import (
	"os"

	"golang.org/x/sys/unix"
)

// dropCache makes the next read of a synced file come from its disk or server, instead of from memory.
func dropCache(f *os.File) {
	_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED) //nolint:errcheck // not every file system supports it
}
