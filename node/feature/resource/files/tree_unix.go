//go:build unix

package files

// The action fleet:tree copies a directory from the document to the host.
//
// With the input purge, it also removes what the source does not have. It plans all removals before
// it changes anything, so that it can refuse a dangerous purge. It then works in three phases:
//
//  1. Remove the obstacles, such as a file where the source has a directory.
//  2. Write the source's files and directories.
//  3. Remove the extra paths.

import (
	"cmp"
	"context"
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
	"fleet/node/feature/resource/converge"
	"fleet/node/feature/resource/guard"
	"fleet/node/feature/resource/safefile"
	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/actions"
	"fleet/node/system/sysfile"
)

const maxPurged = 1000 // paths in one run

func ensureTree(ctx context.Context, s *fileStep) error {
	// Each file sets the subject to its own path, but the step's summary must name the tree.
	defer func() { s.step.Subject = "tree " + s.path }()

	in := s.step.InputReader()
	purge := in.Flag("purge", false)
	keep, err := document.KeepPatterns(in.Texts("keep"))
	in.Note(err) // treeSpecs reports the errors of all inputs
	specs, err := treeSpecs(ctx, s, in)
	if err != nil {
		return err
	}

	p := &purger{file: s, keep: keep, wanted: map[string]uint32{}}
	if purge {
		if err := p.plan(specs); err != nil {
			return fmt.Errorf("cannot purge %s: %w", s.path, err)
		}
	}
	if err := p.remove(p.obstacles); err != nil {
		return err
	}

	// In a dry run, the obstacles are still there, so the paths at or below them cannot be compared.
	dryRun := s.step.Check || s.step.Verifying
	for _, f := range specs {
		if dryRun && slices.ContainsFunc(p.obstacles, func(o string) bool { return isWithin(f.path, o) }) {
			s.step.Subject = "file " + f.path
			err = s.step.Change("create", nil)
		} else {
			err = f.ensure(ctx, s)
		}
		if err != nil {
			return err
		}
	}
	return p.remove(p.extra)
}

// treeSpecs renders all files first, so that a bad template changes nothing.
func treeSpecs(ctx context.Context, s *fileStep, in *converge.InputReader) (specs []fileSpec, err error) {
	dirMode, modeErr := document.ParseMode(in.Line("directoryMode"))
	base, specErr := newFileSpec(ctx, s, unix.S_IFREG)
	sources, sourcesErr := s.sources()
	if err := cmp.Or(in.Err(), modeErr, specErr, sourcesErr); err != nil {
		return nil, err
	}
	if sources[0].Type != document.SourceDirectory { // the first source is the root
		return nil, errors.New("input source is not a directory; use the action fleet:file")
	}

	for _, source := range sources {
		f := base
		f.path = path.Join(base.path, source.Path)
		if source.Type == document.SourceDirectory {
			f.kind = unix.S_IFDIR
			f.want.Mode = dirMode
		} else if f.content, err = s.sourceContent(ctx, source); err != nil {
			return nil, err
		}
		specs = append(specs, f)
	}
	return specs, nil
}

func isWithin(file, dir string) bool { return strings.HasPrefix(file+"/", dir+"/") }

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
		case p.wanted[file] != 0: // the path is already known
		case source.Type == document.SourceDirectory:
			p.wanted[file] = unix.S_IFDIR
		default:
			p.others = append(p.others, file)
		}
	}
}

// vital matches the files without which you could lose access to the host.
var vital = lazyregexp.New(`/systemd/system/(.*/)?fleet\.service|^/etc/fleet/fleet\.yaml$|^/etc/ssh/ssh_host_`)

// visit adds what must be removed at or below a path to list, and reports whether the path stays.
// list starts as &p.extra, and becomes &p.obstacles for an obstacle and everything below it. A
// directory stays if anything in it does.
func (p *purger) visit(file string, list *[]string) (stays bool, err error) {
	isRoot := file == p.file.path
	kept := slices.Contains(p.others, file) || p.isKept(file)
	if kept && !isRoot {
		return true, nil
	}

	e, err := safefile.Open(file, false)
	if err != nil {
		return false, err
	}
	defer e.Close()
	if !isRoot && slices.Contains(p.mounts, e.Path) {
		return false, fmt.Errorf("%s is a mount point; add it to the input keep", file)
	}

	wantedKind, inSource := p.wanted[file]
	stays = wantedKind == e.Kind() || isRoot
	if inSource && !stays { // the source has another kind of file at this path
		list = &p.obstacles
	}
	if e.Kind() == unix.S_IFDIR {
		childStays, err := p.visitChildren(e.File, file, list)
		if err != nil {
			return false, err
		}
		stays = stays || childStays
	}

	if !stays {
		self, _ := os.Executable()
		if vital.MatchString(e.Path) || e.Path == self {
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
	e, err := safefile.Open(file, false)
	if err != nil {
		return err
	}
	defer e.Close()

	withContent := func() (guard.SavedFile, error) { return saveEntry(e, false) }
	return p.file.tx.saveForUndo(p.file, file, withContent)
}

func removePath(file string) error {
	e, err := safefile.Open(file, false)
	if err != nil {
		return err
	}
	defer e.Close()
	return e.Remove()
}
