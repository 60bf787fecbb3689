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

	list, _, _ := sd.DACL() // fails only if there is no list, as on FAT
	if list == nil {
		return nil
	}

	// A protected list inherits no entries from its folder. The new file must keep that setting.
	control, _, err := sd.Control()
	if err != nil {
		return err
	}
	var inheritance windows.SECURITY_INFORMATION = windows.UNPROTECTED_DACL_SECURITY_INFORMATION
	if control&windows.SE_DACL_PROTECTED != 0 {
		inheritance = windows.PROTECTED_DACL_SECURITY_INFORMATION
	}

	h, err := reopenToSetList(to)
	if err != nil {
		return fmt.Errorf("preserve the access control list: %w", err)
	}
	defer windows.CloseHandle(h) //nolint:errcheck // no data is written
	return windows.SetSecurityInfo(h, windows.SE_FILE_OBJECT, windows.DACL_SECURITY_INFORMATION|inheritance, nil, nil, list, nil)
}

// reopenToSetList returns a second handle for f, with the right to change its access control list.
// It does not use the path, which may refer to another file by now.
func reopenToSetList(f *os.File) (windows.Handle, error) {
	const (
		access   = windows.READ_CONTROL | windows.WRITE_DAC
		shareAll = windows.FILE_SHARE_READ | windows.FILE_SHARE_WRITE | windows.FILE_SHARE_DELETE
		noFlags  = 0
	)
	handle, _, errno := syscall.SyscallN(reOpenFile.Addr(), f.Fd(), access, shareAll, noFlags)
	if windows.Handle(handle) == windows.InvalidHandle {
		return windows.InvalidHandle, errno
	}
	return windows.Handle(handle), nil
}
