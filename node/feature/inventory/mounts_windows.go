package inventory

import (
	"context"
	"fmt"

	"golang.org/x/sys/windows"

	"fleet/node/spec/inventoryspec"
)

// windowsMounts lists the fixed drives. One that is locked or not formatted has only a path.
func windowsMounts(context.Context) (list []inventoryspec.Mount, _ error) {
	drives, err := windows.GetLogicalDrives()
	if err != nil {
		return nil, fmt.Errorf("list drives: %w", err)
	}

	for i := range uint16(26) {
		root := []uint16{'A' + i, ':', '\\', 0}
		if drives&(1<<i) == 0 || windows.GetDriveType(&root[0]) != windows.DRIVE_FIXED {
			continue
		}

		m := inventoryspec.Mount{Path: windows.UTF16ToString(root)}
		var name [windows.MAX_PATH + 1]uint16
		if windows.GetVolumeInformation(&root[0], nil, 0, nil, nil, nil, &name[0], uint32(len(name))) == nil {
			m.FileSystem = windows.UTF16ToString(name[:])
		}

		var free, size uint64
		if windows.GetDiskFreeSpaceEx(&root[0], &free, &size, nil) == nil {
			m.Size = inventoryspec.N(size)
			m.UsedPercent = percent(size-free, free)
		}
		list = append(list, m)
	}
	return list, nil
}
