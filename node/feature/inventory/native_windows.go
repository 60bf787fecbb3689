package inventory

import (
	"errors"

	"golang.org/x/sys/windows"

	"fleet/node/spec/inventoryspec"
)

func (host) native() nativeCollectors {
	query := wmi(queryWMI)
	return nativeCollectors{
		"AWS:Application":                 collectSortedRows(windowsApplications),
		"AWS:InstanceDetailedInformation": collectRows(query.system),
		"AWS:Network":                     collectSortedRows(windowsNetwork),
		"AWS:Service":                     collectSortedRows(windowsServices),
		inventoryspec.WindowsUpdateType:   collectSortedRows(query.updates),
		"Fleet:Disk":                      collectSortedRows(query.disks),
		"Fleet:Kernel":                    collectRows(windowsKernel),
		"Fleet:Mount":                     collectRows(windowsMounts),
		"Fleet:Port":                      collectSortedRows(windowsPorts),
		"Fleet:User":                      collectSortedRows(windowsUsers),
	}
}

// withBuffer repeats a call until its result fits. The result can grow between calls.
func withBuffer(call func(buffer *byte, size *uint32) error) (b []byte, err error) {
	size := uint32(16 << 10)
	for range 8 {
		b = make([]byte, size)
		err = call(&b[0], &size)
		tooSmall := errors.Is(err, windows.ERROR_INSUFFICIENT_BUFFER) || errors.Is(err, windows.ERROR_BUFFER_OVERFLOW)
		if !tooSmall {
			break
		}
		size += size / 8
	}
	return b, err
}

// statusError converts the result of a function that returns its error code.
func statusError(code, _ uintptr, _ error) error {
	if uint32(code) != 0 {
		return windows.Errno(uint32(code))
	}
	return nil
}
