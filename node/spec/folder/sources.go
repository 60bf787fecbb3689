package folder

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"fleet/node/document"
	"fleet/node/lib/bounded"
)

// EmbedSources adds local files to a document, so that hosts get them with it. A step names a file
// or directory in its input "source", relative to the document. content was read from file. It
// returns the complete document, and the real paths of the files that it read, even after an error.
//
// It leaves an invalid document unchanged, and skips a missing source. Validation reports both later.
func EmbedSources(file string, content []byte) (whole []byte, sources []string, err error) {
	if !bytes.Contains(content, []byte("source")) { // saves parsing the document
		return content, nil, nil
	}
	d, _ := document.Parse(content)
	if d == nil {
		return content, nil, nil
	}

	dir, err := realPath(filepath.Dir(file))
	if err != nil {
		return nil, nil, err
	}
	r := &sourceReader{dir: dir, files: map[string]document.SourceFile{}, room: document.MaxContent}
	for i := range d.Steps {
		name := d.Steps[i].SourcePath()
		if name == "" || path.IsAbs(name) {
			continue
		}
		if _, err := os.Stat(r.path(name)); errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err := r.read(name); err != nil {
			return nil, r.paths, fmt.Errorf("step %s: source: %w", d.Steps[i].Name, err)
		}
	}

	whole, err = d.WithSources(content, r.files)
	return whole, r.paths, err
}

// sourceReader collects the source files of one document.
type sourceReader struct {
	dir   string                         // real path of the document's directory
	files map[string]document.SourceFile // by name relative to dir, with slashes
	paths []string                       // real paths of the regular files
	room  int                            // bytes that are left for further names and contents
}

func (r *sourceReader) path(name string) string {
	return filepath.Join(r.dir, filepath.FromSlash(name))
}

// read adds a file, or a directory with its contents. It follows symbolic links.
func (r *sourceReader) read(name string) error {
	if _, known := r.files[name]; known {
		return nil
	}

	file, err := realPath(r.path(name))
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	info, err := os.Stat(file)
	if err != nil {
		return err
	}

	r.room -= len(name)
	fileTooLarge := !info.IsDir() && info.Size() > int64(r.room)
	switch {
	case !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl):
		return fmt.Errorf("%q: a name must be UTF-8 without control characters", name)
	case r.room < 0 || fileTooLarge:
		return fmt.Errorf("%s: %w", name, document.ErrSourcesTooLarge)
	case within(file, r.dir):
		return fmt.Errorf("%s contains the document itself", name)
	case info.IsDir():
		return r.readDirectory(name, file)
	case !info.Mode().IsRegular():
		return fmt.Errorf("%s is not a regular file", name)
	}

	// Record the file even if reading fails, so that readFiles does not take it for a definition.
	b, err := bounded.ReadFile(file, document.MaxContent)
	f := document.SourceFile{Type: document.SourceRegular, Content: string(b)}
	if info.Mode()&0o100 != 0 { // the owner can execute it
		f.Type = document.SourceExecutable
	}
	r.files[name] = f
	r.paths = append(r.paths, file)
	r.room -= len(b)
	return err
}

// readDirectory adds the directory name, whose real path is dir, with everything in it except .git.
func (r *sourceReader) readDirectory(name, dir string) error {
	r.files[name] = document.SourceFile{Type: document.SourceDirectory}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}

	for _, e := range entries {
		if e.Name() == ".git" {
			continue
		}
		if err := r.read(name + "/" + e.Name()); err != nil {
			return err
		}
	}
	return nil
}

// parsedFile is the result of reading one file of a folder.
type parsedFile struct {
	name  string // relative to the folder, as in Item.File
	path  string
	items []*Item
	err   error
}

// readFiles reads the files of a folder, and leaves out those that are sources of a document.
// If lenient is set, a document whose sources cannot be added stays as it is written.
func readFiles(dir string, files []string, lenient bool) (all []parsedFile) {
	sources := map[string]bool{}
	for _, file := range files {
		f := parsedFile{name: file, path: filepath.Join(dir, filepath.FromSlash(file))}
		f.items, f.err = readFile(f.path, file)
		if len(f.items) == 1 && f.items[0].Type == Document {
			whole, paths, err := EmbedSources(f.path, f.items[0].Content)
			if err == nil {
				f.items[0].Content = whole
			} else if !lenient {
				f.err = err
			}
			for _, p := range paths {
				sources[p] = true
			}
		}
		all = append(all, f)
	}

	// A source such as app.yaml looks like a definition, and can come before the document that names
	// it. So sources are dropped only now, along with any errors from parsing them.
	if len(sources) == 0 {
		return all
	}
	return slices.DeleteFunc(all, func(f parsedFile) bool {
		file, _ := realPath(f.path) // readFile has reported any error
		return sources[file]
	})
}
