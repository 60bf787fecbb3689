// Package apicheck compares the Go library of two source trees, and reports the changes that can
// stop a program from compiling. Its test compares this tree with the last release (make check-api).
//
// The library is the packages in the table of Page, and every type of another package that they
// expose. golang.org/x/exp/apidiff judges the changes.
package apicheck

import (
	"errors"
	"fmt"
	"go/types"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/packages"
)

// Page lists the stable packages, in the first column of its table.
const Page = "docs/reference/go-library.md"

const module = "fleet"

// Breaks returns the incompatible changes from the tree in oldDir to the one in newDir.
func Breaks(oldDir, newDir string) ([]string, error) {
	promised, err := loadLibrary(oldDir)
	if err != nil {
		return nil, err
	}
	listed, err := loadLibrary(newDir)
	if err != nil {
		return nil, err
	}

	var breaks []string
	before := newSurface()
	for _, path := range slices.Sorted(maps.Keys(promised)) {
		if listed[path] == nil {
			breaks = append(breaks, fmt.Sprintf("package %s: removed, or no longer listed in %s", path, Page))
			continue
		}
		before.addPackage(promised[path])
	}

	// A type may have moved and left an alias that the library itself does not use, so load every
	// package that had a part of the surface.
	current, err := load(newDir, before.packagePaths())
	if err != nil {
		return nil, err
	}
	after := newSurface()
	for _, name := range before.names {
		if p := current[name.path]; p != nil {
			after.add(p.Scope().Lookup(name.identifier))
		}
	}

	for _, change := range apidiff.Changes(before.merged, after.merged).Changes {
		if !change.Compatible {
			breaks = append(breaks, strings.ReplaceAll(change.Message, exportedMark, ""))
		}
	}
	return breaks, nil
}

var (
	firstCell  = regexp.MustCompile(`(?m)^\|[^|]*`)
	codeInCell = regexp.MustCompile("`([^`]+)`")
)

// loadLibrary returns the packages that a tree's Page lists, by import path.
func loadLibrary(dir string) (map[string]*types.Package, error) {
	page, err := os.ReadFile(filepath.Join(dir, Page))
	if err != nil {
		return nil, err
	}

	var patterns []string
	for _, cell := range firstCell.FindAllString(string(page), -1) {
		for _, code := range codeInCell.FindAllStringSubmatch(cell, -1) {
			patterns = append(patterns, module+"/"+code[1])
		}
	}
	if patterns == nil {
		return nil, fmt.Errorf("%s has no table of packages", Page)
	}

	library, err := load(dir, patterns)
	if err != nil {
		return nil, err
	}
	paths := slices.Collect(maps.Keys(library))
	for _, pattern := range patterns {
		if !slices.ContainsFunc(paths, func(path string) bool { return matches(pattern, path) }) {
			return nil, fmt.Errorf("%s lists %s, which does not exist", Page, pattern)
		}
	}
	return library, nil
}

func matches(pattern, path string) bool {
	root, withChildren := strings.CutSuffix(pattern, "/...")
	return path == root || (withChildren && strings.HasPrefix(path, root+"/"))
}

// load returns the packages of a tree that exist and that a program can import, by import path.
// It reads the compiler's export data, which other builds of the same source leave in the build cache.
func load(dir string, patterns []string) (map[string]*types.Package, error) {
	config := &packages.Config{
		Dir:        dir,
		Mode:       packages.NeedName | packages.NeedFiles | packages.NeedTypes,
		BuildFlags: []string{"-trimpath", "-buildvcs=false"},
	}
	found, err := packages.Load(config, patterns...)
	if err != nil {
		return nil, err
	}

	loaded := map[string]*types.Package{}
	for _, p := range found {
		if len(p.GoFiles) == 0 || p.Name == "main" || isInternal(p.PkgPath) {
			continue
		}
		if len(p.Errors) > 0 {
			return nil, fmt.Errorf("load %s: %w", p.PkgPath, p.Errors[0])
		}
		if p.IllTyped {
			return nil, errors.New("a dependency of " + p.PkgPath + " does not compile")
		}
		loaded[p.PkgPath] = p.Types
	}
	return loaded, nil
}

func isInternal(path string) bool { return slices.Contains(strings.Split(path, "/"), "internal") }
