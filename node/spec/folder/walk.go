package folder

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// definitionFiles lists the files of a folder that hold definitions, relative to
// it and with slashes. It follows symbolic links and reads a directory only once,
// however many links lead to it. Anything it cannot follow is an error, because
// a caller may delete whatever the folder does not mention.
func definitionFiles(dir string) ([]string, error) {
	w := &walker{dir: dir, seen: map[string]bool{}}
	w.walk(".", nil)
	if len(w.files) > MaxFiles {
		return nil, fmt.Errorf("%s has more than %d files", dir, MaxFiles)
	}
	if w.bytes > MaxFolder {
		return nil, fmt.Errorf("the definitions in %s exceed %d MiB", dir, MaxFolder>>20)
	}
	return w.files, errors.Join(w.problems...)
}

type walker struct {
	dir      string
	seen     map[string]bool // real paths of directories
	files    []string
	bytes    int64 // their total size, without the part of a file that is never read
	problems []error
}

// walk reads one directory. parents holds the real paths of its ancestors.
func (w *walker) walk(rel string, parents []string) {
	dir := filepath.Join(w.dir, filepath.FromSlash(rel))
	target, err := realPath(dir)
	if err != nil {
		w.problems = append(w.problems, err)
		return
	}

	// The target of a loop has usually been seen, so check for loops first.
	if slices.ContainsFunc(parents, func(parent string) bool { return within(target, parent) }) {
		w.problems = append(w.problems, fmt.Errorf("%s: symbolic link loop: it leads back to %s", dir, target))
		return
	}
	if w.seen[target] {
		return
	}
	w.seen[target] = true

	entries, err := os.ReadDir(dir)
	if err != nil {
		w.problems = append(w.problems, err)
	}
	for _, entry := range entries {
		if strings.HasPrefix(entry.Name(), ".") || len(w.files) > MaxFiles {
			continue
		}

		file := filepath.Join(dir, entry.Name())
		info, err := os.Stat(file)
		switch {
		case err != nil && entry.Type()&fs.ModeSymlink != 0:
			to, _ := os.Readlink(file) // only for the message
			w.problems = append(w.problems, fmt.Errorf("%s: broken symbolic link to %s: %w", file, to, errors.Unwrap(err)))
		case err != nil:
			w.problems = append(w.problems, err)
		case info.IsDir():
			w.walk(path.Join(rel, entry.Name()), append(slices.Clip(parents), target))
		case !isDefinitionFile(file):
			continue
		case !info.Mode().IsRegular():
			w.problems = append(w.problems, fmt.Errorf("%s is not a regular file", file))
		default:
			w.files = append(w.files, path.Join(rel, entry.Name()))
			w.bytes += min(info.Size(), MaxFile)
		}
	}
}

// realPath returns the absolute path of a file, without symbolic links.
func realPath(name string) (string, error) {
	name, err := filepath.EvalSymlinks(name)
	if err != nil {
		return name, err
	}
	if filepath.IsAbs(name) {
		return name, nil
	}

	wd, err := os.Getwd()
	if err != nil {
		return name, err
	}
	wd, err = filepath.EvalSymlinks(wd) // resolve symlinks in $PWD first, because Join handles ".." lexically
	return filepath.Join(wd, name), err
}

// within reports whether name is dir or inside it.
func within(dir, name string) bool {
	rel, err := filepath.Rel(dir, name)
	return err == nil && filepath.IsLocal(rel)
}
