//go:build linux || darwin

package disk

import (
	"io/fs"
	"syscall"
)

// Device identifies the file system of a file.
func Device(info fs.FileInfo) uint64 {
	return uint64(info.Sys().(*syscall.Stat_t).Dev) //nolint:unconvert // 32 bits on macOS
}
