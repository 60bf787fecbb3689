package private

import (
	"fmt"
	"os"
	"syscall"

	"golang.org/x/sys/windows"
)

var reOpenFile = windows.NewLazySystemDLL("kernel32.dll").NewProc("ReOpenFile")

// CopyAttributes gives a new file the access control list of the one that it replaces.
func CopyAttributes(from, to *os.File) error {
	sd, err := windows.GetSecurityInfo(windows.Handle(from.Fd()), windows.SE_FILE_OBJECT, windows.DACL_SECURITY_INFORMATION)
	if err != nil {
		return fmt.Errorf("read the access control list: %w", err)
	}
	list, _, _ := sd.DACL()
	if list == nil { // as on FAT
		return nil
	}
	control, _, err := sd.Control()
	if err != nil {
		return err
	}
	var inheritance windows.SECURITY_INFORMATION = windows.UNPROTECTED_DACL_SECURITY_INFORMATION
	if control&windows.SE_DACL_PROTECTED != 0 {
		inheritance = windows.PROTECTED_DACL_SECURITY_INFORMATION
	}
	// The handle lacks WRITE_DAC. Reopen it by handle, because the path may refer to another file by now.
	reopened, _, errno := syscall.SyscallN(reOpenFile.Addr(), to.Fd(), windows.READ_CONTROL|windows.WRITE_DAC,
		windows.FILE_SHARE_READ|windows.FILE_SHARE_WRITE|windows.FILE_SHARE_DELETE, 0)
	h := windows.Handle(reopened)
	if h == windows.InvalidHandle {
		return fmt.Errorf("preserve the access control list: %w", errno)
	}
	defer windows.CloseHandle(h) //nolint:errcheck // no data is written
	return windows.SetSecurityInfo(h, windows.SE_FILE_OBJECT, windows.DACL_SECURITY_INFORMATION|inheritance, nil, nil, list, nil)
}
