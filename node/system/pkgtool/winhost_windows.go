package pkgtool

import (
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/windows"
	"golang.org/x/sys/windows/registry"

	"fleet/node/system/com"
)

// ThisWindows describes this host. It returns nil on systems other than Windows.
func ThisWindows() *WindowsHost {
	const workstation = 1 // VER_NT_WORKSTATION
	v := windows.RtlGetVersion()
	return &WindowsHost{
		Product:    WindowsProduct(v.BuildNumber, v.ProductType != workstation),
		Build:      fmt.Sprintf("%d.%d", v.BuildNumber, machineSetting(`SOFTWARE\Microsoft\Windows NT\CurrentVersion`, "UBR")),
		WSUS:       machineSetting(`SOFTWARE\Policies\Microsoft\Windows\WindowsUpdate\AU`, "UseWUServer") == 1,
		Boot:       time.Now().Add(-windows.DurationSinceBoot()),
		PowerShell: filepath.Join(os.Getenv("SystemRoot"), `System32\WindowsPowerShell\v1.0\powershell.exe`),
		Connect:    com.Connect,
	}
}

// machineSetting reads a number below HKEY_LOCAL_MACHINE. Absent is 0.
func machineSetting(path, name string) uint64 {
	key, err := registry.OpenKey(registry.LOCAL_MACHINE, path, registry.QUERY_VALUE)
	if err != nil {
		return 0
	}
	defer key.Close()
	n, _, _ := key.GetIntegerValue(name) //nolint:errcheck // absent is 0
	return n
}
