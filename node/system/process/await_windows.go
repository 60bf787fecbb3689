package process

import "golang.org/x/sys/windows"

// awaitExit returns when the child has ended; its handle is kept by exec.Cmd.
func awaitExit(pid int) {
	h, err := windows.OpenProcess(windows.SYNCHRONIZE, false, uint32(pid))
	if err != nil {
		return // already exited; cmd.Wait reports the status
	}
	defer func() { _ = windows.CloseHandle(h) }()
	_, _ = windows.WaitForSingleObject(h, windows.INFINITE)
}
