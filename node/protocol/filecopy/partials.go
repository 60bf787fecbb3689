package filecopy

// A host receives each file into a partial file beside its destination, and keeps that after an
// interruption so that the copy can resume. Its name depends on the destination and not on the
// copy, so two copies to the same place must take turns. Partial files can be anywhere, so each
// copy also stores a list of its own, from which sweep finds the abandoned ones.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/node/lib/rmtree"
	"fleet/node/lib/sleep"
)

const (
	// partialsFolder has a list of the partial files of each unfinished copy: listVersion and
	// the paths, separated by NUL.
	partialsFolder = "partials"
	listVersion    = "1\x00"

	keepPartials = 24 * time.Hour // after the last attempt
	claimTimeout = time.Minute    // longer than it takes to notice a dead client
)

// partialFiles gives each partial file of a host one writer, and removes abandoned ones.
type partialFiles struct {
	host Host

	mu      sync.Mutex // guards writers, and is held during a sweep
	writers map[string]fleet.CommandID
}

// temporaryPaths returns the paths that a copy writes before it renames them into place.
func (d *destination) temporaryPaths() (paths []string) {
	for i := range d.m.entries {
		e := &d.m.entries[i]
		switch {
		case e.Kind != kindFolder:
			_, partial := d.paths(e)
			paths = append(paths, partial)
		case d.replacesNonFolder(e): // a folder that replaces a file or link has a temporary name too
			paths = append(paths, filepath.Join(d.base, d.pathOf(e)))
		}
	}
	return paths
}

// claim waits until no other copy writes any of a destination's files, and lists them for sweep.
// The caller must call release. Unless the copy has finished, its list then stays for keepPartials.
func (p *partialFiles) claim(ctx context.Context, id fleet.CommandID, d *destination) (release func(finished bool), err error) {
	paths := d.temporaryPaths()
	deadline := time.Now().Add(claimTimeout)
	for {
		other := p.tryClaim(id, paths)
		if other == "" {
			break
		}
		if time.Now().After(deadline) || !sleep.For(ctx, 100*time.Millisecond) {
			return nil, fmt.Errorf("another copy is writing the same files; wait for it, or stop it with: fleet command cancel %s", other)
		}
	}

	list := []byte(listVersion + strings.Join(paths, "\x00"))
	file := filepath.Join(p.host.File(partialsFolder), fleet.Sum(list).String())
	release = func(finished bool) {
		if finished {
			_ = os.Remove(file) // on failure, sweep removes it later
		} else {
			_ = os.Chtimes(file, time.Time{}, time.Now()) // on failure, the partial files only expire sooner
		}
		p.dropClaims(id)
	}

	mkdirErr := os.MkdirAll(filepath.Dir(file), 0o700)
	writeErr := private.Replace(file, list, 0o600)
	if err := errors.Join(mkdirErr, writeErr); err != nil {
		const unfinished = false
		release(unfinished)
		return nil, err
	}
	return release, nil
}

// dropClaims lets other copies claim the paths of a command.
func (p *partialFiles) dropClaims(id fleet.CommandID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.writers, func(_ string, writer fleet.CommandID) bool { return writer == id })
	if len(p.writers) == 0 {
		p.writers = nil // free the memory, since Go maps never shrink
	}
}

// tryClaim takes all paths, or returns the command that has one of them.
func (p *partialFiles) tryClaim(id fleet.CommandID, paths []string) fleet.CommandID {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, path := range paths {
		if other := p.writers[path]; other != "" {
			return other
		}
	}

	if p.writers == nil {
		p.writers = map[string]fleet.CommandID{}
	}
	for _, path := range paths {
		p.writers[path] = id
	}
	return ""
}

// sweep removes the partial files of copies that nobody resumed.
func (p *partialFiles) sweep(now time.Time) error {
	p.mu.Lock()
	defer p.mu.Unlock()

	folder := p.host.File(partialsFolder)
	lists, err := os.ReadDir(folder)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	// After any other error, still sweep the lists that were read, and return all errors together.
	for _, list := range lists {
		info, statErr := list.Info()
		if statErr != nil || now.Sub(info.ModTime()) <= keepPartials {
			continue
		}
		removeErr := p.removeLocked(filepath.Join(folder, list.Name()))
		err = errors.Join(err, removeErr)
	}
	return err
}

// removeLocked removes the partial files that a list names, and then the list.
func (p *partialFiles) removeLocked(file string) error {
	b, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	list, known := strings.CutPrefix(string(b), listVersion)
	if !known {
		return nil // leave a list in another release's format alone
	}

	var lastFailure error
	for path := range strings.SplitSeq(list, "\x00") {
		if p.writers[path] != "" {
			return nil // a copy is writing these files again, so keep the list
		}
		if strings.HasPrefix(filepath.Base(path), partialPrefix) {
			if err := rmtree.All(path); err != nil {
				lastFailure = err
			}
		}
	}
	return errors.Join(lastFailure, os.Remove(file))
}
