package process

import (
	"crypto/rand"
	"errors"
	"sync"
	"unsafe"

	"golang.org/x/sys/windows"
	"golang.org/x/sys/windows/registry"
)

// BootID identifies this boot of the machine. It is "" if unknown, as it is without
// administrator rights.
func BootID() (string, error) { return bootID(), nil }

// Windows has no documented boot ID, and its boot time changes when the clock is set.
var bootID = sync.OnceValue(func() string { return volatileID(registry.LOCAL_MACHINE, `SOFTWARE\fleet-boot`) })

// registry.CreateKey has no options.
var regCreateKeyEx = windows.NewLazySystemDLL("advapi32.dll").NewProc("RegCreateKeyExW")

// volatileID keeps a random ID in a registry key that a reboot discards.
func volatileID(root registry.Key, path string) string {
	const optionVolatile = 1 // REG_OPTION_VOLATILE
	var key registry.Key
	status, _, _ := regCreateKeyEx.Call(uintptr(root), uintptr(unsafe.Pointer(windows.StringToUTF16Ptr(path))), 0, 0,
		optionVolatile, registry.QUERY_VALUE|registry.SET_VALUE, 0, uintptr(unsafe.Pointer(&key)), 0)
	if uint32(status) != 0 {
		return ""
	}
	defer key.Close()

	id, _, err := key.GetStringValue("ID")
	if errors.Is(err, registry.ErrNotExist) {
		id = rand.Text()
		err = key.SetStringValue("ID", id)
	}
	if err != nil {
		return ""
	}
	return id
}
