package inventory

// This file collects the type AWS:File. An administrator chooses the files with patterns such as:
//
//	/etc/ssh/sshd_config    one file
//	/etc/nginx/             the files in a directory; short for /etc/nginx/*
//	/opt/**/*.jar           matching files at any depth
//	/srv/app/**             all files at any depth; short for /srv/app/**/*

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"fleet/node/lib/bounded"
	"fleet/node/lib/savedtext"
	"fleet/node/spec/inventoryspec"
)

const (
	maxFiles     = 500 // matching files; AWS has the same limit
	maxPatterns  = 100
	maxRecursive = 2        // occurrences of ** in a pattern; each one multiplies the work of matchParts
	maxHashed    = 1 << 20  // size of the largest file that is hashed
	maxHashing   = 32 << 20 // total bytes hashed per collection
)

// patternFile is the file in the inventory directory that lists the patterns, one per line.
const patternFile = "files"

// files lists the files that match the patterns in patternFile.
func (h host) files(ctx context.Context, folder string) ([]inventoryspec.File, error) {
	patterns, err := readPatterns(filepath.Join(folder, patternFile))
	if err != nil {
		return nil, err
	}
	if len(patterns) == 0 {
		return nil, nil
	}

	search := &fileSearch{
		root:        strings.TrimSuffix(filepath.Clean(h.root), string(filepath.Separator)),
		patternPath: filepath.Join(folder, patternFile),
		owners:      h.names("/etc/passwd"),
		groups:      h.names("/etc/group"),
		seen:        map[string]bool{},
		hashBudget:  maxHashing,
	}
	for _, p := range patterns {
		base := h.path(p.base())
		if hasDrive(p[0]) { // remove the slash that parsePattern put before the drive
			base = filepath.Clean(strings.TrimPrefix(p.base(), "/") + "/")
		}

		// WalkDir follows a link only with a trailing separator. /bin and /lib are often links.
		if p.base() != p.String() {
			base = strings.TrimSuffix(base, string(filepath.Separator)) + string(filepath.Separator)
		}
		if err := search.walk(ctx, base, p); err != nil {
			return nil, err
		}
	}
	return search.files, nil
}

// filePatterns lists the patterns in patternFile.
func filePatterns(folder string) (rows []inventoryspec.FilePattern, _ error) {
	patterns, err := readPatterns(filepath.Join(folder, patternFile))
	for _, p := range patterns {
		rows = append(rows, inventoryspec.FilePattern{Pattern: p.String()})
	}
	return rows, err
}

// PatternCovers reports whether a host with a reported pattern lists a file with this name in the
// directory dir, or with anyDepth also below it. An empty dir or name stands for any. Like queries, it
// ignores case.
func PatternCovers(reported, dir, name string, anyDepth bool) bool {
	p := pattern(pathParts(strings.ToLower(reported)))
	if strings.Count(reported, "**") > maxRecursive {
		return false // parsePattern rejects it, so it is not from a real agent
	}

	dir, name = strings.ToLower(dir), strings.ToLower(name)
	folders, file := p[:len(p)-1], p[len(p)-1]
	switch {
	case name != "" && !matchComponent(file, name):
		return false
	case dir == "":
		return true
	case anyDepth:
		return p.mayMatchBelow(dir)
	}

	// The name is settled, so compare the directories with any name after them.
	return slices.Concat(folders, pattern{"*"}).match(path.Join(dir, "file"))
}

// A fileSearch collects the files that match patterns. Its limits apply to all patterns together.
type fileSearch struct {
	root           string            // removed from the start of reported paths
	patternPath    string            // for errors
	owners, groups map[string]string // names by numeric ID

	files      []inventoryspec.File
	seen       map[string]bool // the paths in files
	folders    int             // directories visited
	hashBudget int64           // bytes that may still be hashed
}

// walk adds the files at or below base that match p.
func (s *fileSearch) walk(ctx context.Context, base string, p pattern) error {
	return filepath.WalkDir(base, func(at string, d fs.DirEntry, err error) error {
		if err != nil {
			return nil //nolint:nilerr // skip missing or unreadable directories
		}
		name := filepath.ToSlash(strings.TrimPrefix(at, s.root))
		if !d.IsDir() {
			return s.visitFile(at, name, p)
		}

		s.folders++
		if s.folders > maxFolders {
			return fmt.Errorf("the patterns in %s cover more than %d directories (limit reached at pattern %s)",
				s.patternPath, maxFolders, p)
		}
		if !p.mayMatchBelow(name) {
			return fs.SkipDir
		}
		return ctx.Err()
	})
}

// visitFile adds a regular file if it matches p. at is its path on disk, and name the reported one.
func (s *fileSearch) visitFile(at, name string, p pattern) error {
	if s.seen[name] || !p.match(name) {
		return nil
	}
	info, err := os.Stat(at)
	if err != nil || !info.Mode().IsRegular() {
		return nil //nolint:nilerr // a dangling symlink or special file
	}
	s.seen[name] = true
	if len(s.files) == maxFiles {
		return fmt.Errorf("more than %d files match (limit reached at pattern %s)", maxFiles, p)
	}

	f := inventoryspec.File{
		Name:             path.Base(name),
		InstalledDir:     path.Dir(name),
		Path:             name,
		Size:             inventoryspec.N(info.Size()),
		ModificationTime: info.ModTime(),
		Mode:             fmt.Sprintf("%04o", info.Mode().Perm()|specialModeBits(info.Mode())),
	}
	f.Owner, f.OwnerGroup = owner(info, s.owners, s.groups)
	if info.Size() <= min(maxHashed, s.hashBudget) {
		s.hashBudget -= info.Size()
		f.SHA256, err = digestOf(at)
		if err != nil {
			return err
		}
	}
	s.files = append(s.files, f)
	return nil
}

// specialModeBits returns the setuid, setgid and sticky bits in chmod's numbering.
func specialModeBits(m fs.FileMode) (bits fs.FileMode) {
	if m&fs.ModeSetuid != 0 {
		bits |= 0o4000
	}
	if m&fs.ModeSetgid != 0 {
		bits |= 0o2000
	}
	if m&fs.ModeSticky != 0 {
		bits |= 0o1000
	}
	return bits
}

func digestOf(name string) (string, error) {
	f, err := os.Open(name)
	if err != nil {
		return "", err
	}
	defer f.Close() //nolint:errcheck // read only
	sum := sha256.New()
	_, err = io.Copy(sum, bounded.Reader(f, maxHashed))
	return hex.EncodeToString(sum.Sum(nil)), err
}

// pattern is a path whose components can contain *, ? and [...]. The component ** matches any
// number of directories.
type pattern []string

func (p pattern) String() string { return "/" + strings.Join(p, "/") }

func readPatterns(name string) ([]pattern, error) {
	b, err := os.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	decoded, err := savedtext.Decode(b)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}

	var list []pattern
	number := 0
	for line := range strings.Lines(string(decoded)) {
		number++
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}

		if len(list) == maxPatterns {
			return nil, fmt.Errorf("%s: more than %d patterns", name, maxPatterns)
		}
		p, err := parsePattern(line)
		if err != nil {
			return nil, fmt.Errorf("%s: line %d: %w", name, number, err)
		}
		list = append(list, p)
	}
	return list, nil
}

func parsePattern(s string) (pattern, error) {
	if hasDrive(s) && filepath.IsAbs(s) {
		s = "/" + filepath.ToSlash(s) // the drive is the first part
	}
	if !strings.HasPrefix(s, "/") {
		return nil, fmt.Errorf("%.80q does not begin with /", s)
	}

	if strings.HasSuffix(s, "/") {
		s += "*"
	} else if strings.HasSuffix(s, "/**") {
		s += "/*"
	}
	p := pattern(strings.Split(path.Clean(s)[1:], "/"))
	if strings.Count(s, "**") > maxRecursive {
		return nil, fmt.Errorf("%.80q has more than two **", s)
	}
	for _, part := range p {
		if _, err := path.Match(part, ""); err != nil {
			return nil, fmt.Errorf("%.80q has an unclosed [", s)
		}
	}
	return p, nil
}

// hasDrive reports whether a path starts with a drive letter. It is false except on Windows.
func hasDrive(name string) bool { return len(filepath.VolumeName(name)) == len("C:") }

func pathParts(name string) []string { return strings.Split(strings.Trim(name, "/"), "/") }

// foldName lowercases a name on Windows, where file names are case-insensitive.
func foldName(name string) string {
	if runtime.GOOS == "windows" {
		return strings.ToLower(name)
	}
	return name
}

// base returns the longest leading path without wildcards.
func (p pattern) base() string {
	at := slices.IndexFunc(p, func(part string) bool { return strings.ContainsAny(part, `*?[\`) })
	if at < 0 {
		at = len(p)
	}
	return "/" + strings.Join(p[:at], "/")
}

func (p pattern) match(name string) bool { return matchParts(p, pathParts(name)) }

// mayMatchBelow reports whether a file below a directory could match.
func (p pattern) mayMatchBelow(folder string) bool {
	if folder == "/" || folder == "" {
		return true
	}

	parts := pathParts(folder)
	for i, component := range p {
		if component == "**" || i == len(parts) {
			return true // the rest of the pattern can match deeper paths
		}
		if !matchComponent(component, parts[i]) {
			return false
		}
	}
	return false // no component is left for the name of a file
}

// matchParts reports whether p matches all the components of a path.
func matchParts(p pattern, parts []string) bool {
	for len(p) > 0 && p[0] != "**" {
		if len(parts) == 0 || !matchComponent(p[0], parts[0]) {
			return false
		}
		p, parts = p[1:], parts[1:]
	}
	if len(p) == 0 {
		return len(parts) == 0
	}

	// p now starts with **. Try it with no directory, then with one, and so on.
	for skip := range parts {
		if matchParts(p[1:], parts[skip:]) {
			return true
		}
	}
	return false
}

func matchComponent(component, name string) bool {
	ok, _ := path.Match(foldName(component), foldName(name)) // parsePattern has validated the pattern
	return ok
}
