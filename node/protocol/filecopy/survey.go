package filecopy

// Comparing a destination with a manifest, without writing to it.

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

// survey rejects what a copy cannot replace, and fills d.staged. If preview is not nil, it gets
// the changes that the copy would make.
func (d *destination) survey(ctx context.Context, preview *Report) error {
	created := map[string]bool{} // folders
	staged := map[string]string{}
	for i := range d.m.entries {
		e := &d.m.entries[i]
		parent := path.Dir(e.Path)

		// Everything in a staged or new folder is new, so there is nothing to compare it with.
		change := "create"
		if staged[parent] != "" {
			staged[e.Path] = path.Join(staged[parent], path.Base(e.Path))
		} else if !created[parent] {
			dir, name, err := d.folders.at(d.pathOf(e))
			if err = cmp.Or(err, ctx.Err()); err != nil {
				return err
			}
			change, err = d.compare(ctx, e, dir, name, preview)
			if err != nil {
				return pathError(dir, name, err)
			}
			if change == "replace" && e.Kind == kindFolder {
				staged[e.Path] = path.Join(parent, d.partialName(name+"/"))
			}
		}

		if change == "create" && e.Kind == kindFolder {
			created[e.Path] = true
		}
		if change != "" && preview != nil {
			preview.add(change, d.pathOf(e), e.Kind == kindFolder)
		}
	}
	d.staged = staged
	return nil
}

// compare returns the change to one entry, if any. Only a preview looks for updates.
func (d *destination) compare(ctx context.Context, e *entry, dir *os.Root, name string, preview *Report) (string, error) {
	old, err := dir.Lstat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return "create", nil
	}
	if err != nil {
		return "", err
	}

	special := old.Mode().Type()&^(fs.ModeDir|fs.ModeSymlink) != 0
	onlyOneIsFolder := old.IsDir() != (e.Kind == kindFolder)
	switch {
	case special, onlyOneIsFolder && isRoot(dir): // replacing the link /lib would break the host
		return "", fmt.Errorf("it is %s, and the source is not; remove it or choose another destination", kindName(old))
	case old.IsDir() && e.Kind != kindFolder:
		return "replace", d.checkFolderCanGo(ctx, e, dir, name, cmp.Or(preview, &Report{}))
	case !old.IsDir() && e.Kind == kindFolder:
		return "replace", nil
	case preview == nil:
		return "", nil
	}
	return d.previewUpdate(ctx, e, dir, name, old)
}

// previewUpdate returns "update" if an entry differs from the existing one, and otherwise "".
func (d *destination) previewUpdate(ctx context.Context, e *entry, dir *os.Root, name string, old fs.FileInfo) (string, error) {
	same := !hasPermissions || d.want.of(e, old) == permissionsOf(old)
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
			return "update", nil
		}
		defer f.Close()
		same = same && old.Size() == e.Size && d.verify(ctx, e, f) == nil
	}
	if same {
		return "", nil
	}
	return "update", ctx.Err()
}

// checkFolderCanGo checks a folder that a file or link replaces. report gets its contents.
func (d *destination) checkFolderCanGo(ctx context.Context, e *entry, dir *os.Root, name string, report *Report) error {
	x := deletion{dryRun: true, report: report}
	problem := "has excluded files or mounts, so remove it yourself"
	if d.deletion != nil {
		x.exclude = d.deletion.exclude
	} else {
		// With everything excluded, only an empty folder passes.
		x.exclude, _ = parseExclusions([]string{"*"}) // it is valid
		problem = "is not empty, so remove it, or copy to hosts with --delete"
	}

	const mismatch = "it is a folder, and the source is not; it "
	if d.deletion != nil && x.exclude.match(e.Path, true) {
		return errors.New(mismatch + "is excluded, so remove it yourself")
	}

	emptied, err := x.empty(ctx, dir, name, e.Path)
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
