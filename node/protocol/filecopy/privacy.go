package filecopy

// Existing files and folders keep their mode, so a secret could land in a file that every user can read.
// Changing that mode instead could lock out a service. So the copy stops, and the operator chooses.

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
)

// Bits of a mode.
const (
	groupAndOthers = 0o077
	othersRead     = 0o004
	othersEnter    = 0o001
)

// checkPrivacy returns an error if every user could read the copy of a file that only its owner can read
// in the source. The source's mode can say so, or that of a folder that is copied with it.
func (d *destination) checkPrivacy(ctx context.Context) error {
	modeChosen := d.want.mode != unset && d.want.mode != sourceMode
	if !hasPermissions || modeChosen || !isPublicFolder(d.base) {
		return nil
	}

	privateInSource := map[string]bool{}
	publicFolders := map[string]bool{".": true} // in the destination
	for i := range d.m.entries {
		e := &d.m.entries[i]
		parent := path.Dir(e.Path)
		if !publicFolders[parent] {
			continue
		}

		isPrivate := privateInSource[parent] || e.Mode&groupAndOthers == 0
		switch {
		case e.Kind == kindFolder:
			privateInSource[e.Path] = isPrivate
			publicFolders[e.Path] = d.folderMode(e)&othersEnter != 0
		case e.Kind == kindFile && isPrivate:
			if err := d.checkStaysPrivate(ctx, e); err != nil {
				return pathError(d.folders.base(), d.pathOf(e), err)
			}
		}
	}
	return nil
}

// isPublicFolder reports whether every user can enter a folder and all those above it.
func isPublicFolder(dir string) bool {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return true
	}
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if info, err := os.Stat(dir); err == nil && info.Mode()&othersEnter == 0 {
			return false
		}
	}
	return true
}

// folderMode returns the mode that a folder has after the copy.
func (d *destination) folderMode(e *entry) int {
	if dir, name, err := d.folders.openParent(d.pathOf(e)); err == nil {
		if old, err := dir.Lstat(name); err == nil && old.IsDir() {
			return permissionsOf(old).mode
		}
	}
	return int(e.Mode)
}

// checkStaysPrivate checks a private file whose destination is in a public folder.
func (d *destination) checkStaysPrivate(ctx context.Context, e *entry) error {
	var old *os.File
	var info fs.FileInfo
	if dir, name, err := d.folders.openParent(d.pathOf(e)); err == nil { // otherwise the folder is new
		old, info, err = d.openOld(dir, name)
		if err != nil {
			return err
		}
		defer old.Close() // read-only, or nil
	}

	mode := d.want.withDefaultsFrom(e, info).mode & 0o777
	if mode&othersRead == 0 || (old != nil && d.hasContent(ctx, e, old, info)) {
		return nil
	}

	const problem = "the source is private, but every user could read the copy; "
	privateMode := e.Mode &^ groupAndOthers
	switch {
	case d.omitted != nil:
		return fmt.Errorf(problem+"restrict the folder first: chmod go= %q", d.base)
	case d.m.Files > 1:
		return fmt.Errorf(problem+"restrict the destination with chmod, or choose the mode of all files, such as --mode %04o or --mode %04o", privateMode, mode)
	}
	return fmt.Errorf(problem+"add --mode %04o to keep it private, or --mode %04o to allow that", privateMode, mode)
}
