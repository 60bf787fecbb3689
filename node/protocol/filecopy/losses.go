package filecopy

// A replaced file can have something that its successor lacks, and that the source knows nothing of. A
// copy must not pass privileges on to new content, so it reports the loss instead.

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"fleet/node/system/filecaps"
)

// note adds a note about a path to the report, if there is one. A last note stands for those beyond maxNotes.
func (d *destination) note(dir *os.Root, name, format string, args ...any) {
	switch {
	case d.report == nil || len(d.report.Notes) > maxNotes:
	case len(d.report.Notes) == maxNotes:
		d.report.Notes = append(d.report.Notes, "notes about further files are omitted")
	default:
		path := fmt.Sprintf("%.200q ", filepath.Join(dir.Name(), name))
		d.report.Notes = append(d.report.Notes, path+fmt.Sprintf(format, args...))
	}
}

// noteReplacedLink adds a note if name, which a file or folder is about to replace, is a symbolic link.
func (d *destination) noteReplacedLink(dir *os.Root, name string) {
	if target, err := dir.Readlink(name); err == nil {
		d.note(dir, name, "stops being a symbolic link; its target %.200q is unchanged", target)
	}
}

// noteLostPrivileges adds notes about the privileges of a file that gets new content or a new owner.
func (d *destination) noteLostPrivileges(dir *os.Root, name string, old *os.File, info fs.FileInfo) error {
	if mode := permissionsOf(info).mode; mode&(setuidBit|setgidBit) != 0 {
		d.note(dir, name, "loses its setuid and setgid bits; to restore them, run chmod %o on it", mode)
	}

	capabilities, err := filecaps.Of(old)
	if capabilities != "" {
		d.note(dir, name, "loses its file capabilities; to restore them, run setcap '%.300s' on it", capabilities)
	}
	return err
}

// errFolderOverLink rejects a copy that would detach what a link leads to, such as a data volume.
var errFolderOverLink = errors.New("it is a symbolic link, and the source is a folder; " +
	"leave it out with --exclude-files, or replace it with --delete")
