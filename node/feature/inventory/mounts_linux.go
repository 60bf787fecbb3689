package inventory

import (
	"golang.org/x/sys/unix"

	"fleet/node/spec/inventoryspec"
)

func (h host) measure(m *inventoryspec.Mount) {
	var s unix.Statfs_t
	if err := unix.Statfs(h.path(m.Path), &s); err != nil {
		return // size unknown: this process cannot access the mount point
	}
	m.Size = inventoryspec.N(s.Blocks * uint64(s.Frsize))
	m.UsedPercent = percent(s.Blocks-s.Bfree, s.Bavail)
	if s.Files > 0 {
		m.InodePercent = percent(s.Files-s.Ffree, s.Ffree)
	}
}
