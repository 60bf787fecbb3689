package filecopy

// A file or link that a copy replaces can have something that the source knows nothing of: a target, or
// privileges. Privileges must not pass to new content, or a role that is limited to one folder could gain them.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"fleet/node/system/filecaps"
)

var errOverLink = errors.New("it is a symbolic link")

// overLinkError rejects a copy that would detach what a link leads to, such as a data volume. The copy cannot
// write through it either, because a role that is limited to the destination can create links there.
func overLinkError(e *entry, path string) error {
	const choices = "leave it out with --exclude-files, or replace it with --delete"
	if e.Kind == kindFolder {
		return fmt.Errorf("%w, and the source is a folder; %s", errOverLink, choices)
	}
	return fmt.Errorf("%w; to write through it, make %s the destination; or %s", errOverLink, path, choices)
}

// checkPrivileges returns an error if a file would lose its setuid bit, setgid bit or capabilities, unless
// the order sets a mode.
func (d *destination) checkPrivileges(ctx context.Context, e *entry, dir *os.Root, name string) error {
	old, info, err := d.openOld(dir, name)
	if old == nil {
		return err
	}
	defer old.Close()

	capabilities, err := filecaps.Of(old)
	if err != nil {
		return err
	}
	mode := permissionsOf(info).mode
	if capabilities == "" && mode&(setuidBit|setgidBit) == 0 {
		return nil
	}
	if d.keepsPrivileges(ctx, e, old, info) {
		return nil
	}

	lost, restore := "setuid and setgid bits", fmt.Sprintf("chmod %o", mode)
	if capabilities != "" {
		lost, restore = "file capabilities", fmt.Sprintf("setcap '%.300s'", capabilities)
	}
	if d.want.mode == unset && d.omitted == nil {
		return fmt.Errorf("it would lose its %s; to accept that, add --mode %04o, and restore them afterwards with %s", lost, mode&0o777, restore)
	}
	if capabilities != "" { // a mode does not show these
		d.note(dir, name, "loses its %s; to restore them, run %s on it", lost, restore)
	}
	return nil
}

// keepsPrivileges reports whether a file keeps both its content and its owner.
func (d *destination) keepsPrivileges(ctx context.Context, e *entry, old *os.File, info fs.FileInfo) bool {
	return d.want.withDefaultsFrom(e, info).hasOwnerOf(info) && d.canKeep(ctx, e, old, info)
}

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
