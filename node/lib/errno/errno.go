// Package errno recognizes system errors by their POSIX names, also on Windows. There, constants
// such as syscall.EADDRINUSE are invented by Go, and no system call returns them.
package errno

import (
	"errors"
	"runtime"
	"slices"
	"syscall"
)

var onWindows = map[syscall.Errno][]syscall.Errno{
	syscall.EADDRINUSE:   {10048},       // WSAEADDRINUSE
	syscall.ENETUNREACH:  {10051, 1231}, // WSAENETUNREACH, ERROR_NETWORK_UNREACHABLE
	syscall.ECONNRESET:   {10054},       // WSAECONNRESET
	syscall.ECONNREFUSED: {10061, 1225}, // WSAECONNREFUSED, ERROR_CONNECTION_REFUSED
	syscall.EHOSTUNREACH: {10065, 1232}, // WSAEHOSTUNREACH, ERROR_HOST_UNREACHABLE
	syscall.ENOSPC:       {39, 112},     // ERROR_HANDLE_DISK_FULL, ERROR_DISK_FULL
	syscall.EDQUOT:       {1295},        // ERROR_DISK_QUOTA_EXCEEDED
	syscall.EROFS:        {19},          // ERROR_WRITE_PROTECT
}

// Is reports whether err is one of the targets, or the Windows equivalent of one.
func Is(err error, targets ...syscall.Errno) bool {
	is := func(code syscall.Errno) bool { return errors.Is(err, code) }
	for _, target := range targets {
		if is(target) {
			return true
		}
		if runtime.GOOS == "windows" && slices.ContainsFunc(onWindows[target], is) {
			return true
		}
	}
	return false
}
