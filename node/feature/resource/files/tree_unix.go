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
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"fleet/node/document"
	"fleet/node/feature/resource/converge"
)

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

	for _, f := range specs {
		if err := f.ensureInTree(ctx, s, p.obstacles); err != nil {
			return err
		}
	}
	return p.remove(p.extra)
}

// ensureInTree writes one file or directory of the source, after the obstacles have been removed.
func (f *fileSpec) ensureInTree(ctx context.Context, s *fileStep, obstacles []string) error {
	// In a dry run, the obstacles are still there, so the paths at or below them cannot be compared.
	dryRun := s.step.Check || s.step.Verifying
	isInTheWay := func(obstacle string) bool { return isWithin(f.path, obstacle) }
	if dryRun && slices.ContainsFunc(obstacles, isInTheWay) {
		s.step.Subject = "file " + f.path
		return s.step.Change("create", nil) // a dry run only reports the change, so it needs no function
	}
	return f.ensure(ctx, s)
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
