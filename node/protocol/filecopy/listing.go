package filecopy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// listing walks the sources of a copy, and gathers the entries of its manifest. In a collection
// (Source.collected), it runs on a host, where other users may control the files.
type listing struct {
	*Source
	list      []entry        // in the same order as Source.originals
	index     map[string]int // position in list, by path
	size      int64
	folders   bool // some source is a folder
	notes     []string
	moreNotes int    // notes beyond maxNotes, which are only counted
	mode      uint32 // for a destination folder that must be created; 0 until mergeMode sets it
	omitted   omissions
	current   found // in the source that is being listed
}

// found says what a source has, apart from what is excluded.
type found struct {
	folder bool
	files  bool // or links
}

// tolerate lets a collection continue without a file that cannot be read.
func (l *listing) tolerate(err error) error {
	if err == nil || !l.collected {
		return err
	}
	if errors.Is(err, errTooLarge) || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return err
	}

	l.omitted.add(err.Error())
	return nil
}

func (l *listing) skip(path, why string) {
	if len(l.notes) == maxNotes {
		l.moreNotes++
	} else {
		l.notes = append(l.notes, fmt.Sprintf("skipped %.1000s: %s", path, why))
	}
}

// addSource lists one source as the user gave it, with everything below it.
func (l *listing) addSource(ctx context.Context, source string) error {
	dir, name, err := l.locate(source)
	if err != nil {
		return err
	}
	defer dir.Close()

	info, err := dir.Lstat(name)
	if err != nil {
		return pathError(nil, source, err)
	}

	// The copy keeps the name that the user gave, even if that is a link to another name.
	_, givenName := filepath.Split(source)
	switch {
	case givenName == "" || givenName == "." || givenName == "..":
		// As in rsync, "site/" copies the folder's contents without the folder itself.
		l.mergeMode(modeOf(info))
		return l.addContents(ctx, dir, name, "")
	case !info.IsDir() && !info.Mode().IsRegular():
		return fmt.Errorf("%s is not a file or folder", source)
	}

	// A match of a pattern keeps the folders that the wildcards matched. For example,
	// /home/*/app.log lists the folder ann, and then ann/app.log.
	folder := ""
	for _, parent := range l.parents[source] {
		folder = path.Join(folder, parent)
		if err := l.insert(entry{Path: folder, Kind: kindFolder, Mode: 0o755}, original{path: source}); err != nil {
			return err
		}
	}
	return l.add(ctx, dir, name, path.Join(folder, givenName))
}

// mergeMode adds the mode of a source folder to l.mode. The contents of several folders can go to
// one destination, which gets the most restrictive combination: the permissions that all of them
// have, and the sticky bit if any has it. The owner always has full access.
func (l *listing) mergeMode(mode uint32) {
	const stickyBit, ownerBits = 0o1000, 0o700

	common := cmp.Or(l.mode, folderBits) & mode
	sticky := (l.mode | mode) & stickyBit
	l.mode = common | sticky | ownerBits
}

// modeOf returns the mode that a file gets in the manifest.
func modeOf(info fs.FileInfo) uint32 {
	if !hasPermissions {
		return uint32(info.Mode() & 0o755)
	}
	if info.IsDir() {
		return uint32(permissionsOf(info).mode & folderBits)
	}
	return uint32(info.Mode().Perm())
}

// locate follows the links in the path of a source. It returns an open folder, and the source's
// name in it.
func (l *listing) locate(source string) (*os.Root, string, error) {
	if l.collected {
		return locateOnHost(source)
	}
	return locateOnClient(source)
}

// locateOnHost follows only the links that are safe, because the agent runs as root.
func locateOnHost(source string) (*os.Root, string, error) {
	dir, name, err := resolve(source, nil)

	// An error may name only a parent folder or a link's target. Add the path that the user gave.
	if err != nil && !strings.HasPrefix(err.Error(), source) {
		err = fmt.Errorf("%s: %w", source, err)
	}
	return dir, name, err
}

// locateOnClient follows all links.
func locateOnClient(source string) (*os.Root, string, error) {
	info, statErr := os.Stat(source) // EvalSymlinks reports a path that cannot be reached
	if statErr == nil && !info.IsDir() && !info.Mode().IsRegular() {
		return nil, "", fmt.Errorf("%s is not a file or folder; save the data to a file first", source)
	}
	resolved, err := filepath.EvalSymlinks(source)
	if err != nil {
		return nil, "", pathError(nil, source, err)
	}

	parent, name := filepath.Dir(resolved), filepath.Base(resolved)
	if statErr == nil && info.IsDir() { // open a folder directly, because its parent may be unreadable
		parent, name = resolved, "."
	}
	dir, err := os.OpenRoot(parent)
	return dir, name, pathError(nil, parent, err)
}

// add lists the file, link or tree name in dir. as is its path in the manifest.
func (l *listing) add(ctx context.Context, dir *os.Root, name, as string) error {
	full := filepath.Join(dir.Name(), name)
	info, err := dir.Lstat(name)
	if err != nil {
		return pathError(dir, name, err)
	}
	if l.exclude.match(as, info.IsDir()) {
		return nil
	}

	e := entry{Path: as, Mode: modeOf(info)}
	switch info.Mode().Type() {
	case 0: // a regular file
		e.Kind = kindFile
		e.Size = info.Size()
		e.Modified = info.ModTime().Unix()
	case fs.ModeDir:
		e.Kind = kindFolder
	case fs.ModeSymlink:
		e.Kind = kindLink
		e.Target, err = dir.Readlink(name)
		if err != nil {
			return pathError(dir, name, err)
		}
		if l.collected && leavesFolder(e.Target) {
			l.skip(full, "it is a symbolic link that leaves its folder")
			return nil
		}
	default:
		if l.deletes {
			return fmt.Errorf("%s is a device, pipe or socket, which cannot be copied; to use --delete, exclude it", full)
		}
		l.skip(full, "it is a device, pipe or socket")
		return nil
	}

	if err := l.insert(e, original{full, info}); err != nil {
		return err
	}
	if info.IsDir() {
		return l.addContents(ctx, dir, name, as)
	}
	l.current.files = true
	return context.Cause(ctx)
}

// insert adds an entry to the list. A path can occur twice only for two folders, which are merged,
// or for the same file.
func (l *listing) insert(e entry, from original) error {
	if len(e.Path) > maxPath {
		return fmt.Errorf("the path %.100s... is too long", from.path)
	}
	if len(l.list) == maxEntries || e.Size > maxSize-l.size {
		return errTooLarge
	}

	i, listed := l.index[e.Path]
	if !listed {
		l.index[e.Path] = len(l.list)
		l.size += e.Size
		l.list = append(l.list, e)
		l.originals = append(l.originals, from)
		return nil
	}

	bothFolders := e.Kind == kindFolder && l.list[i].Kind == kindFolder
	if !bothFolders && !os.SameFile(l.originals[i].info, from.info) {
		return fmt.Errorf("%s and %s would both be copied to %s", l.originals[i].path, from.path, e.Path)
	}
	return nil
}

func leavesFolder(target string) bool {
	return !filepath.IsLocal(target) || slices.Contains(strings.Split(filepath.ToSlash(target), "/"), "..")
}

// addContents lists everything in the folder name of parent, below the path as in the manifest.
func (l *listing) addContents(ctx context.Context, parent *os.Root, name, as string) error {
	l.folders = true
	l.current.folder = true
	dir, err := openChild(parent, name)
	if err != nil {
		return pathError(parent, name, err)
	}
	defer dir.Close()

	f, err := dir.Open(".")
	if err != nil {
		return pathError(parent, name, err)
	}
	names, err := f.Readdirnames(maxEntries + 1)
	_ = f.Close() // read-only
	if err != nil && err != io.EOF {
		return pathError(parent, name, err)
	}
	if len(names) > maxEntries {
		return errTooLarge
	}

	slices.Sort(names)
	for _, name := range names {
		if !strings.HasPrefix(name, partialPrefix) {
			if err := l.tolerate(l.add(ctx, dir, name, path.Join(as, name))); err != nil {
				return err
			}
		}
	}
	return nil
}
