//go:build unix

package files

// The action fleet:tree copies a directory, its source, to the host. This file implements its input
// purge, which removes the paths that the source does not have.
//
// plan first lists all removals, so that a dangerous purge fails before anything has changed. It spares
// the paths that match the input keep, and those that other steps of the document manage. The rest are:
//
//   - Obstacles, such as a file where the source has a directory. They are removed before the copy.
//   - Extra paths, which are not in the way. They are removed after the copy.

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/sys/unix"

	"fleet/node/document"
	"fleet/node/feature/resource/guard"
	"fleet/node/feature/resource/safefile"
	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/actions"
	"fleet/node/system/sysfile"
)

const maxPurged = 1000 // paths in one run

// purger removes what a directory has besides its source.
type purger struct {
	file *fileStep

	keep   []string          // patterns
	wanted map[string]uint32 // the kind of each path in the source
	others []string          // paths that other steps manage
	mounts []string

	// What to remove, with children before their parents. Obstacles are in the way of the source.
	obstacles, extra []string
}

// plan fills in obstacles and extra. It removes nothing.
func (p *purger) plan(specs []fileSpec) error {
	for i := range specs {
		p.wanted[specs[i].path] = specs[i].kind
	}
	if err := p.spareOtherSteps(); err != nil {
		return err
	}

	root, err := filepath.EvalSymlinks(p.file.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	dataDir, err := filepath.EvalSymlinks(p.file.step.Host.File("."))
	if err != nil {
		return err
	}

	p.mounts, err = mountPoints()
	if err != nil {
		return err
	}

	isSystemDir := path.Dir(root) == "/" || path.Dir(root) == "/usr"
	overlapsData := isWithin(dataDir, root) || isWithin(root, dataDir)
	if isSystemDir || overlapsData {
		return errors.New("it is a system directory, or overlaps fleet's data directory")
	}
	_, err = p.visit(p.file.path, &p.extra)
	return err
}

func mountPoints() (paths []string, err error) {
	table, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(string(table)) {
		if m, ok := sysfile.ParseMount(line); ok {
			paths = append(paths, m.Path)
		}
	}
	return paths, nil
}

// spareOtherSteps keeps the paths that the document's file steps manage. Otherwise every run would
// remove them and create them again.
func (p *purger) spareOtherSteps() error {
	for _, other := range p.file.step.Siblings.Steps {
		items, err := other.Items()
		if err != nil {
			return fmt.Errorf("cannot tell which files step %s manages: %w", other.Name, err)
		}
		for _, item := range items {
			p.spareStep(item)
		}
	}
	return nil
}

func (p *purger) spareStep(other *document.Step) {
	if other.Action == document.ActionCron {
		if file, err := other.CronPath(); err == nil { // a job with an invalid name has no file
			p.others = append(p.others, file)
		}
		return
	}

	file, ok := other.Inputs["path"].(string)
	if !ok || !actions.All[other.Action].ChangesFiles() {
		return
	}
	file = path.Clean(strings.TrimSpace(file))
	p.others = append(p.others, file)
	p.spareSources(other, file)
}

// spareSources keeps the files of another tree, which may share directories with this one.
func (p *purger) spareSources(other *document.Step, root string) {
	if other == p.file.step.Step || other.Action != document.ActionTree {
		return
	}
	for _, source := range other.Sources {
		switch file := path.Join(root, source.Path); {
		case p.wanted[file] != kindAbsent: // the path is already known
		case source.Type == document.SourceDirectory: // visit keeps it, but still purges its contents
			p.wanted[file] = unix.S_IFDIR
		default:
			p.others = append(p.others, file)
		}
	}
}

// vital matches the files without which you could lose access to the host.
var vital = lazyregexp.New(`/systemd/system/(.*/)?fleet\.service|^/etc/fleet/fleet\.yaml$|^/etc/ssh/ssh_host_`)

// isVital reports whether a path is such a file, or the agent's own binary.
func isVital(file string) bool {
	self, _ := os.Executable() // if it is unknown, only the pattern applies
	return vital.MatchString(file) || file == self
}

// openForPurge opens a path without creating its parent directories.
func openForPurge(file string) (*safefile.Entry, error) {
	const createParents = false
	return safefile.Open(file, createParents)
}

// visit adds what must be removed at or below a path to list, and reports whether the path stays.
// list starts as &p.extra, and becomes &p.obstacles for an obstacle and everything below it. A
// directory stays if anything in it does.
func (p *purger) visit(file string, list *[]string) (stays bool, err error) {
	isRoot := file == p.file.path
	kept := slices.Contains(p.others, file) || p.isKept(file)
	if kept && !isRoot {
		return true, nil
	}

	e, err := openForPurge(file)
	if err != nil {
		return false, err
	}
	defer e.Close()
	if !isRoot && slices.Contains(p.mounts, e.Path) {
		return false, fmt.Errorf("%s is a mount point; add it to the input keep", file)
	}

	wantedKind, inSource := p.wanted[file]
	isWanted := wantedKind == e.Kind() || isRoot
	if isObstacle := inSource && !isWanted; isObstacle {
		list = &p.obstacles
	}

	childStays := false
	if e.Kind() == unix.S_IFDIR {
		childStays, err = p.visitChildren(e.File, file, list)
		if err != nil {
			return false, err
		}
	}

	stays = isWanted || childStays
	if !stays {
		if isVital(e.Path) {
			return false, fmt.Errorf("fleet or sshd needs %s; add it to the input keep", file)
		}
		*list = append(*list, file)
	}
	if len(p.obstacles)+len(p.extra) > maxPurged {
		return false, fmt.Errorf("more than %d files would be removed; check the path, or remove them yourself", maxPurged)
	}
	return stays, nil
}

// visitChildren visits the contents of a directory, and reports whether any of them stays.
func (p *purger) visitChildren(dir *os.File, dirPath string, list *[]string) (anyStays bool, err error) {
	names, err := dir.Readdirnames(0)
	if err != nil {
		return false, err
	}
	slices.Sort(names)

	for _, name := range names {
		stays, err := p.visit(dirPath+"/"+name, list)
		if err != nil {
			return false, err
		}
		anyStays = anyStays || stays
	}
	return anyStays, nil
}

func (p *purger) isKept(file string) bool {
	return slices.ContainsFunc(p.keep, func(pattern string) bool {
		byName, _ := path.Match(pattern, path.Base(file)) // the pattern is valid
		byPath, _ := path.Match(pattern, strings.TrimPrefix(file, p.file.path+"/"))
		return byName || byPath
	})
}

// remove saves all files for the rollback before it removes any.
func (p *purger) remove(files []string) error {
	step := p.file.step
	dryRun := step.Check || step.Verifying
	if !dryRun && len(files) > 0 {
		for _, file := range files {
			if err := p.saveForRollback(file); err != nil {
				return err
			}
		}
		if err := p.file.tx.flush(); err != nil {
			return err
		}
	}

	for _, file := range files {
		step.Subject = "file " + file
		if strings.ContainsFunc(file, unicode.IsControl) {
			step.Subject = fmt.Sprintf("file %q", file)
		}
		if err := step.Change("remove", func() error { return removePath(file) }); err != nil {
			return err
		}
	}
	return nil
}

func (p *purger) saveForRollback(file string) error {
	e, err := openForPurge(file)
	if err != nil {
		return err
	}
	defer e.Close()

	const sameContent = false // a removal loses the content, so that must be saved too
	withContent := func() (guard.SavedFile, error) { return saveEntry(e, sameContent) }
	return p.file.tx.saveForUndo(p.file, file, withContent)
}

func removePath(file string) error {
	e, err := openForPurge(file)
	if err != nil {
		return err
	}
	defer e.Close()
	return e.Remove()
}
