package process

import (
	"context"
	"syscall"
	"time"
	"unsafe"

	"fleet/node/lib/sleep"
)

// awaitExit waits for the child to exit without reaping it. It calls waitid directly, with
// WEXITED and WNOWAIT, because there is no wrapper for macOS.
func awaitExit(pid int) {
	const (
		byPID  = 1
		exited = 0x04
		noReap = 0x20

		stopped = 5 // CLD_STOPPED
	)
	var info struct { // larger than a siginfo
		_, _, code int32
		_          [16]uint64
	}
	for {
		_, _, errno := syscall.Syscall6(syscall.SYS_WAITID, byPID, uintptr(pid), uintptr(unsafe.Pointer(&info)), exited|noReap, 0, 0)
		if errno == 0 && info.code == stopped { // macOS reports stopped children even without WSTOPPED: go.dev/issue/19314
			sleep.For(context.Background(), 100*time.Millisecond)
		} else if errno != syscall.EINTR {
			return
		}
	}
}
