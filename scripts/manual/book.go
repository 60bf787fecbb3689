package main

import (
	_ "embed"
	"fmt"
	"io/fs"
	"path"
)

const (
	readmePage   = "README.md"
	indexPage    = "docs/README.md"
	licensesPage = "licenses.md"
)

//go:embed licenses.md
var licenses string

// A book holds the content of mdBook's source files, by path.
type book map[string]string

// collect reads the README, the index and every file that links lead to from there.
func collect(repository fs.FS) (book, error) {
	files := book{licensesPage: licenses}
	for _, name := range []string{indexPage, readmePage} {
		if err := files.add(repository, name); err != nil {
			return nil, err
		}
	}
	return files, nil
}

// add adds a file and, if it is a page, the files that it links to.
func (b book) add(repository fs.FS, name string) error {
	if _, added := b[name]; added {
		return nil
	}
	content, err := fs.ReadFile(repository, name)
	if err != nil {
		return err
	}
	if !isPage(name) {
		b[name] = string(content)
		return nil
	}

	b[name] = addCaptions(string(content))
	for _, link := range fileLinks(name, string(content)) {
		if err := b.add(repository, link.file); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

func isPage(name string) bool {
	return path.Ext(name) == ".md"
}
