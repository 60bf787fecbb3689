package filecopy

// Before a copy writes anything, it compares the destination with the manifest. That finds
// conflicts early, and gives a dry run its list of changes.
//
// It also decides which folders are staged. A folder that replaces a file or link is built under a
// temporary name and renamed at the end, so that a failed copy leaves the old file in place.
// For example, if the folder conf replaces a file, conf/a.txt is staged as
// .fleet-partial-HASH~/a.txt.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
)

// The changes to an entry, as a dry run prints them.
const (
	changeNone    = ""
	changeCreate  = "create"
	changeUpdate  = "update"
	changeReplace = "replace" // a folder takes the place of a file or link, or the reverse
)

// planReplacements rejects what a copy cannot replace, and sets d.staged to the temporary paths of the staged
// entries. preview is nil except in a dry run, where it gets the changes that the copy would make.
// It relies on the manifest to list each folder before its contents.
func (d *destination) planReplacements(ctx context.Context, preview *Report) error {
	newFolders := map[string]bool{}
	staged := map[string]string{}
	for i := range d.m.entries {
		e := &d.m.entries[i]
		parent := path.Dir(e.Path)

		// Everything in a staged or new folder is new, so there is nothing to compare it with.
		change := changeCreate
		if staged[parent] != "" {
			staged[e.Path] = path.Join(staged[parent], path.Base(e.Path))
		} else if !newFolders[parent] {
			dir, name, err := d.folders.openParent(d.pathOf(e))
			if err != nil {
				return err
			}
			if err := ctx.Err(); err != nil {
				return err
			}

			change, err = d.compare(ctx, e, dir, name, preview)
			if err != nil {
				return pathError(dir, name, err)
			}
			if change == changeReplace && e.Kind == kindFolder {
				// The slash gives the folder another temporary name than a file would have.
				staged[e.Path] = path.Join(parent, d.partialName(name+"/"))
			}
		}

		if change == changeCreate && e.Kind == kindFolder {
			newFolders[e.Path] = true
		}
		if change != changeNone && preview != nil {
			preview.add(change, d.pathOf(e), e.Kind == kindFolder)
		}
	}
	d.staged = staged
	return d.checkPrivacy(ctx)
}

// compare returns the change to one entry. Only a dry run looks for updates here, because a real
// copy compares the content later, in prepare.
func (d *destination) compare(ctx context.Context, e *entry, dir *os.Root, name string, preview *Report) (string, error) {
	old, err := dir.Lstat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return changeCreate, nil
	}
	if err != nil {
		return "", err
	}

	isSpecialFile := old.Mode().Type()&^(fs.ModeDir|fs.ModeSymlink) != 0 // such as a device or socket

	// In the root folder, never exchange a folder and a non-folder. For example, /lib is often a link,
	// and replacing it with a folder would break the host.
	onlyOneIsFolder := old.IsDir() != (e.Kind == kindFolder)
	endangersSystem := onlyOneIsFolder && isRoot(dir)

	// A link in a collection's folder came from the host, in an earlier collection.
	replacesLink := old.Mode().Type() == fs.ModeSymlink && e.Kind != kindLink
	mayReplaceLink := d.deletion != nil || d.omitted != nil

	switch {
	case isSpecialFile, endangersSystem:
		return "", fmt.Errorf("it is %s, and the source is not; remove it or choose another destination", kindName(old))
	case old.IsDir() && e.Kind != kindFolder:
		report := cmp.Or(preview, &Report{}) // outside a dry run, the list is discarded
		return changeReplace, d.checkFolderCanGo(ctx, e, dir, name, report)
	case replacesLink && !mayReplaceLink:
		return "", overLinkError(e, filepath.Join(dir.Name(), name))
	case !old.IsDir() && e.Kind == kindFolder:
		return changeReplace, nil
	case e.Kind == kindFile:
		if err := d.checkPrivileges(ctx, e, dir, name); err != nil {
			return "", err
		}
	}

	if preview == nil {
		return changeNone, nil
	}
	return d.previewUpdate(ctx, e, dir, name, old)
}

// previewUpdate returns changeUpdate if an entry differs from the existing one, or else changeNone.
func (d *destination) previewUpdate(ctx context.Context, e *entry, dir *os.Root, name string, old fs.FileInfo) (string, error) {
	// hasPermissions is false on Windows, which has no Unix owners and modes to compare.
	samePermissions := !hasPermissions || d.want.withDefaultsFrom(e, old) == permissionsOf(old)

	var same bool
	switch e.Kind {
	case kindLink:
		target, _ := dir.Readlink(name) // "" for a file
		same = target == e.Target
	case kindFile:
		f, _, err := d.openOld(dir, name)
		if err != nil {
			return "", err
		}
		if f == nil { // for example, a file replaces a link
			return changeUpdate, nil
		}
		defer f.Close()
		same = samePermissions && d.hasContent(ctx, e, f, old)
	default: // a folder, whose contents have entries of their own
		same = samePermissions
	}

	if same {
		return changeNone, nil
	}
	return changeUpdate, ctx.Err() // verify also fails if it is canceled
}

// checkFolderCanGo returns an error unless a folder can be removed to make room for a file or link.
// It simulates deleting the folder's contents, and lists them in report. d.deletion is nil unless
// the copy has --delete.
func (d *destination) checkFolderCanGo(ctx context.Context, e *entry, dir *os.Root, name string, report *Report) error {
	const mismatch = "it is a folder, and the source is not; it "
	const asFolder = true
	if d.deletion != nil && d.deletion.exclude.match(e.Path, asFolder) {
		return errors.New(mismatch + "is excluded, so remove it yourself")
	}

	trial := deletion{dryRun: true, report: report}
	var problem string
	if d.deletion != nil {
		trial.exclude = d.deletion.exclude
		problem = "has excluded files or mounts, so remove it yourself"
	} else {
		// Without --delete, only an empty folder may go. Excluding everything has that effect.
		trial.exclude, _ = parseExclusions([]string{"*"}) // the pattern is valid
		problem = "is not empty, so remove it, or copy to hosts with --delete"
	}

	emptied, err := trial.removeContents(ctx, dir, name, e.Path)
	if err != nil {
		return err
	}
	if !emptied {
		return errors.New(mismatch + problem)
	}
	return nil
}

func isRoot(dir *os.Root) bool {
	name := filepath.Clean(dir.Name())
	return filepath.IsAbs(name) && name == filepath.Dir(name)
}
