package filecopy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
)

// deletion removes what a manifest lacks. It follows no link and enters no other mount.
type deletion struct {
	exclude exclusions
	dryRun  bool
	report  *Report
}

// run deletes from the folders that were copied into base. As in rsync, copying "site/" deletes
// extra files from base itself, but copying "site" deletes them only from base/site.
func (d deletion) run(ctx context.Context, m *Manifest, base *os.Root) error {
	children := map[string][]*entry{}
	for i := range m.entries {
		e := &m.entries[i]
		children[path.Dir(e.Path)] = append(children[path.Dir(e.Path)], e)
	}
	return d.walk(ctx, base, ".", children, m.hasContents())
}

// walk descends from dir, whose path in the manifest is at. children has the manifest's entries by
// folder. prune is false only for a base that merely contains the copied folders: nothing is
// deleted from it, and those folders may be mount points.
func (d deletion) walk(ctx context.Context, dir *os.Root, at string, children map[string][]*entry, prune bool) error {
	if prune {
		names, err := extraNames(dir, children[at])
		if err != nil {
			return err
		}
		for _, name := range names {
			if _, err := d.remove(ctx, dir, name, path.Join(at, name)); err != nil {
				return err
			}
		}
	}

	for _, e := range children[at] {
		name := path.Base(e.Path)
		if e.Kind != kindFolder {
			continue
		}
		if d.dryRun && !isFolder(dir, name) { // a dry run has not created it
			continue
		}

		child, err := openChild(dir, name)
		if err != nil {
			return pathError(dir, name, err)
		}
		if !prune || !d.skipMountPoint(dir, child, e.Path) {
			const pruneChild = true // every folder of the manifest was copied
			err = d.walk(ctx, child, e.Path, children, pruneChild)
		}
		closeErr := child.Close()
		if err := cmp.Or(err, closeErr); err != nil {
			return err
		}
	}
	return nil
}

// extraNames lists a folder, except for the wanted entries and partial files.
func extraNames(dir *os.Root, wanted []*entry) ([]string, error) {
	names, err := readNames(dir)
	if err != nil {
		return nil, err
	}

	keep := map[string]bool{}
	for _, e := range wanted {
		name := path.Base(e.Path)
		_, found := slices.BinarySearch(names, name)
		keep[name] = found
		if !found {
			for _, spelling := range otherSpellings(dir, name, names) {
				keep[spelling] = true
			}
		}
	}

	stays := func(name string) bool { return keep[name] || strings.HasPrefix(name, partialPrefix) }
	return slices.DeleteFunc(names, stays), nil
}

// otherSpellings returns the listed names that refer to the same file as name. A file system that
// ignores case or normalizes Unicode can list a copied README as readme, which must not be deleted.
func otherSpellings(dir *os.Root, name string, listed []string) (spellings []string) {
	info, err := dir.Lstat(name)
	if err != nil {
		return nil
	}

	for _, other := range listed {
		otherInfo, _ := dir.Lstat(other) // after an error it is nil, for which SameFile is false
		if strings.EqualFold(name, other) || os.SameFile(info, otherInfo) {
			spellings = append(spellings, other)
		}
	}
	return spellings
}

// remove deletes a file or tree. Excluded files and mounts stay, with the folders above them.
func (d deletion) remove(ctx context.Context, dir *os.Root, name, at string) (gone bool, _ error) {
	info, err := dir.Lstat(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return true, nil
	case err != nil:
		return false, pathError(dir, name, err)
	case ctx.Err() != nil:
		return false, ctx.Err()
	case d.exclude.match(at, info.IsDir() || info.Mode().Type() == fs.ModeSymlink): // a link can stand for a folder
		return false, nil
	case info.IsDir():
		emptied, err := d.removeContents(ctx, dir, name, at)
		if err != nil {
			return false, err
		}
		if !emptied {
			return false, nil
		}
	}

	if !d.dryRun {
		if err := dir.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return false, fmt.Errorf("cannot delete %w", pathError(dir, name, err))
		}
	}
	d.report.Deleted++
	d.report.add("delete", at, info.IsDir())
	return true, nil
}

// removeContents removes the contents of a folder, and reports whether nothing is left.
func (d deletion) removeContents(ctx context.Context, parent *os.Root, name, at string) (emptied bool, _ error) {
	dir, err := openChild(parent, name)
	if err != nil {
		return false, pathError(parent, name, err)
	}
	defer dir.Close()
	if d.skipMountPoint(parent, dir, at) {
		return false, nil
	}

	// If the listing fails partway, still remove the names that it returned.
	names, listErr := readNames(dir)
	emptied = listErr == nil
	for _, name := range names {
		gone, err := d.remove(ctx, dir, name, at+"/"+name)
		if err != nil {
			return false, err
		}
		emptied = emptied && gone
	}
	return emptied, listErr
}

// skipMountPoint reports whether dir must be skipped because it may be on another mount than its
// parent. If so, it adds dir to the report.
func (d deletion) skipMountPoint(parent, dir *os.Root, at string) bool {
	mount := mountOf(dir)
	if mount != "" && mount == mountOf(parent) {
		return false
	}

	if len(d.report.Mounts) < maxNotes {
		d.report.Mounts = append(d.report.Mounts, fmt.Sprintf("%.200s", at))
	}
	return true
}

// mountOf identifies a folder's mount, or returns "" if it cannot. The device number is not enough,
// because a bind mount can have its parent's. So on Linux, it adds the ID from a line such as
// "mnt_id: 29" in the descriptor's fdinfo.
func mountOf(dir *os.Root) string {
	f, info, err := openExisting(dir, ".", kindFolder)
	if err != nil {
		return ""
	}
	defer f.Close()

	details, err := os.ReadFile(fmt.Sprintf("/proc/self/fdinfo/%d", f.Fd()))
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // only Linux has it
		return ""
	}
	_, id, _ := strings.Cut(string(details), "mnt_id:")
	id, _, _ = strings.Cut(id, "\n")
	return fmt.Sprint(idOf(info).device, id)
}
