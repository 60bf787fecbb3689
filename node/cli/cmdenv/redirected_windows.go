package cmdenv

import (
	"errors"
	"os"
	"time"
	"unsafe"

	"golang.org/x/sys/windows"

	"fleet/node/lib/sleep"
)

var peekNamedPipe = windows.NewLazySystemDLL("kernel32.dll").NewProc("PeekNamedPipe")

// endsWithin reports whether a pipe ends in time, without delivering any data.
func endsWithin(pipe *os.File, wait time.Duration) bool {
	for deadline := time.Now().Add(wait); time.Now().Before(deadline); sleep.Uninterruptibly(10 * time.Millisecond) {
		var waiting uint32
		ok, _, err := peekNamedPipe.Call(pipe.Fd(), 0, 0, 0, uintptr(unsafe.Pointer(&waiting)), 0)
		if ok == 0 {
			return errors.Is(err, windows.ERROR_BROKEN_PIPE)
		}
		if waiting > 0 {
			return false
		}
	}
	return false
}

// isForegroundJob returns false: Windows has no job control.
func isForegroundJob(*os.File) bool { return false }
