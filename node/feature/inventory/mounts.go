package inventory

import (
	"slices"
	"strings"

	"fleet/node/spec/inventoryspec"
	"fleet/node/system/sysfile"
)

// isRemoteMount reports whether a file system depends on a server. Querying its size can block
// forever if the server is down.
func isRemoteMount(m sysfile.Mount) bool {
	networkTypes := []string{"nfs", "nfs4", "cifs", "smb3", "ceph", "9p", "afs", "glusterfs"}
	return slices.Contains(networkTypes, m.Type) || strings.HasPrefix(m.Type, "fuse")
}

// mounts lists the persistent file systems. Like df, it lists each only once, even if it has
// bind mounts.
func (h host) mounts() ([]inventoryspec.Mount, error) {
	lines, err := h.lines("/proc/self/mountinfo")
	if err != nil {
		return nil, err
	}

	virtualTypes := h.virtualTypes()
	var kept []sysfile.Mount
	for _, line := range lines {
		m, ok := sysfile.ParseMount(line)
		if !ok {
			continue
		}
		if virtualTypes[m.Type] && !isRemoteMount(m) { // the kernel also marks network file systems nodev
			continue
		}
		kept = addMount(kept, m)
	}

	var list []inventoryspec.Mount
	for _, m := range kept {
		row := inventoryspec.Mount{Path: m.Path, Device: m.Source, FileSystem: m.Type, Options: m.Options}
		if !isRemoteMount(m) {
			h.measure(&row)
		}
		list = append(list, row)
	}
	return list, nil
}

// addMount adds m to a list that has one entry for each path and file system.
func addMount(kept []sysfile.Mount, m sysfile.Mount) []sysfile.Mount {
	// A later mount hides an earlier one at the same path.
	samePath := func(other sysfile.Mount) bool { return other.Path == m.Path }
	if i := slices.IndexFunc(kept, samePath); i >= 0 {
		kept[i] = m
		return kept
	}

	sameFileSystem := func(other sysfile.Mount) bool {
		otherSubvolume := m.Type == "btrfs" && other.Root != m.Root // subvolumes share a device
		return other.Device == m.Device && !otherSubvolume
	}
	i := slices.IndexFunc(kept, sameFileSystem)
	if i < 0 {
		return append(kept, m)
	}

	// Of several mounts of one file system, keep the one with the shortest path.
	if len(m.Path) < len(kept[i].Path) {
		kept[i] = m
	}
	return kept
}

// virtualTypes returns the file system types without persistent data: those that the kernel
// marks nodev, with a few exceptions.
func (h host) virtualTypes() map[string]bool {
	kinds := map[string]bool{"squashfs": true} // snap packages
	if lines, err := h.lines("/proc/filesystems"); err == nil {
		for _, line := range lines {
			if kind, ok := strings.CutPrefix(line, "nodev"); ok {
				kinds[strings.TrimSpace(kind)] = true
			}
		}
	}
	for _, kind := range []string{"zfs", "btrfs", "ubifs", "virtiofs"} {
		delete(kinds, kind)
	}
	return kinds
}

// percent returns the percentage used, rounded up as in df.
func percent(used, free uint64) inventoryspec.Number {
	if used+free == 0 {
		return ""
	}
	return inventoryspec.N((used*100 + used + free - 1) / (used + free))
}
