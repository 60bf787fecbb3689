// Package apicheck compares the Go library of two source trees, and reports the changes that can
// stop a program from compiling. Its test compares this tree with the last release (make check-api).
//
// The library is what the packages in the table of Page declare. A program can only pass on the values
// of other packages' types, so those types can change. golang.org/x/exp/apidiff judges the changes.
package apicheck

import (
	"errors"
	"fmt"
	"go/types"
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
	promised, err := listLibrary(oldDir)
	if err != nil {
		return nil, err
	}
	listed, err := listLibrary(newDir)
	if err != nil {
		return nil, err
	}

	var breaks, remaining []string
	for _, path := range promised {
		if slices.Contains(listed, path) {
			remaining = append(remaining, path)
		} else {
			breaks = append(breaks, fmt.Sprintf("package %s: no longer in the library", path))
		}
	}
	if len(remaining) == 0 {
		return breaks, nil
	}

	before, err := loadSurface(oldDir, remaining)
	if err != nil {
		return nil, err
	}
	after, err := loadSurface(newDir, remaining)
	if err != nil {
		return nil, err
	}

	for _, change := range apidiff.Changes(before.merged, after.merged).Changes {
		if !change.Compatible {
			breaks = append(breaks, strings.ReplaceAll(change.Message, exportedMark, ""))
		}
	}
	slices.Sort(breaks)
	return breaks, nil
}

// Unexpected compares breaks with a list of accepted ones, which has one on each line. It returns the
// breaks that the list lacks, and the lines that match no break.
//
// Indentation is ignored, as are empty lines and those that start with "#".
func Unexpected(breaks []string, list string) (unaccepted, stale []string) {
	var accepted []string
	for line := range strings.Lines(list) {
		line = strings.TrimSpace(line)
		if line != "" && !strings.HasPrefix(line, "#") {
			accepted = append(accepted, line)
		}
	}
	return without(breaks, accepted), without(accepted, breaks)
}

func without(all, others []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(s string) bool { return slices.Contains(others, s) })
}

var (
	firstCell  = regexp.MustCompile(`(?m)^\|[^|]*`)
	codeInCell = regexp.MustCompile("`([^`]+)`")
)

// listLibrary returns the sorted import paths of the packages that a tree's Page lists, and that a
// program can import.
func listLibrary(dir string) ([]string, error) {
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

	found, err := load(dir, packages.NeedName|packages.NeedFiles, patterns)
	if err != nil {
		return nil, err
	}
	var paths []string
	for _, p := range found {
		if len(p.GoFiles) > 0 && p.Name != "main" && !isInternal(p.PkgPath) {
			paths = append(paths, p.PkgPath)
		}
	}
	slices.Sort(paths)

	for _, pattern := range patterns {
		if !slices.ContainsFunc(paths, func(path string) bool { return matches(pattern, path) }) {
			return nil, fmt.Errorf("%s lists %s, which does not exist", Page, pattern)
		}
	}
	return paths, nil
}

func matches(pattern, path string) bool {
	root, withChildren := strings.CutSuffix(pattern, "/...")
	return path == root || (withChildren && strings.HasPrefix(path, root+"/"))
}

// loadSurface returns the declarations of some packages of a tree. It reads the compiler's export data,
// which other builds of the same source leave in the build cache.
func loadSurface(dir string, paths []string) (*surface, error) {
	found, err := load(dir, packages.NeedName|packages.NeedTypes, paths)
	if err != nil {
		return nil, err
	}

	var library []*types.Package
	for _, p := range found {
		if len(p.Errors) > 0 {
			return nil, fmt.Errorf("load %s: %w", p.PkgPath, p.Errors[0])
		}
		if p.IllTyped {
			return nil, errors.New("a dependency of " + p.PkgPath + " does not compile")
		}
		library = append(library, p.Types)
	}
	return newSurface(library), nil
}

func load(dir string, mode packages.LoadMode, patterns []string) ([]*packages.Package, error) {
	config := &packages.Config{Dir: dir, Mode: mode, BuildFlags: []string{"-trimpath", "-buildvcs=false"}}
	return packages.Load(config, patterns...)
}

func isInternal(path string) bool { return slices.Contains(strings.Split(path, "/"), "internal") }
