package inventorydb

import (
	"unsafe"

	"golang.org/x/sys/windows"
)

// revoke makes the committed parts of a mapping inaccessible until restore is called.
func revoke(memory []byte) (restore func()) {
	type region struct {
		base, size uintptr
		protection uint32
	}
	var changed []region
	start := uintptr(unsafe.Pointer(unsafe.SliceData(memory)))
	// Before Windows 10 1803 the driver uses the Go heap, and only the interrupt applies.
	for at := start; len(memory) == queryMemory && at < start+queryMemory; {
		var info windows.MemoryBasicInformation
		if windows.VirtualQuery(at, &info, unsafe.Sizeof(info)) != nil {
			break
		}
		r := region{base: at, size: min(info.RegionSize, start+queryMemory-at)}
		if info.State == windows.MEM_COMMIT && windows.VirtualProtect(r.base, r.size, windows.PAGE_NOACCESS, &r.protection) == nil {
			changed = append(changed, r)
		}
		at += r.size
	}
	return func() {
		for _, r := range changed {
			_ = windows.VirtualProtect(r.base, r.size, r.protection, new(uint32)) // it is unmapped next
		}
	}
}
