package backup

// This file asks Linux whether the file system of a backup directory is missing. Unlike a receipt, that
// also works before the first backup.

import (
	"os"
	"path/filepath"
	"strings"

	"fleet/node/fleet"
	"fleet/node/system/sysfile"
)

// checkBootMounts returns an error if directory lies in a file system that fstab mounts at boot, and
// that is not mounted. A system that lacks either list passes.
func checkBootMounts(fstab, directory string) error {
	wanted, fstabErr := os.ReadFile(fstab)
	table, tableErr := os.ReadFile("/proc/self/mountinfo")
	if fstabErr != nil || tableErr != nil {
		return nil //nolint:nilerr // the receipt still shows a mount that has gone
	}

	mounted := map[string]bool{"/": true} // a chroot does not list its root
	for line := range strings.Lines(string(table)) {
		if m, ok := sysfile.ParseMount(line); ok {
			mounted[m.Path] = true
		}
	}

	// Resolve only the mount points above the directory, because another one could be a hung network mount.
	resolvedDirectory := resolve(directory)
	for _, point := range sysfile.BootMounts(string(wanted)) {
		isAbove := isWithin(point, directory) || isWithin(point, resolvedDirectory)
		if isAbove && !mounted[resolve(point)] {
			return fleet.Errorf(fleet.Conflict, "%s is in %s but is not mounted, so the backups would be written to the disk below it", point, fstab).
				WithHint("mount it, or remove it from %s", fstab)
		}
	}
	return nil
}

// resolve returns path without symbolic links, or as it is if that fails.
func resolve(path string) string {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	return path
}

func isWithin(parent, path string) bool {
	relative, err := filepath.Rel(parent, path)
	return err == nil && filepath.IsLocal(relative)
}
