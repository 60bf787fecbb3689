package main

import (
	"context"
	"debug/buildinfo"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// A component is third-party code in the binary.
type component struct {
	ecosystem     string // the type of its package URL
	name, version string
	licenses      []string // SPDX identifiers
	text          string   // its license and notice files
}

// goComponents returns the standard library and the modules that are linked into a
// binary. It must run in the binary's module.
func goComponents(binary string) ([]component, error) {
	info, err := buildinfo.ReadFile(binary)
	if err != nil {
		return nil, err
	}
	root, err := goOutput("env", "GOROOT")
	if err != nil {
		return nil, err
	}

	std := component{ecosystem: "golang", name: "stdlib", version: strings.TrimPrefix(info.GoVersion, "go")}
	// Distributions move GOROOT/LICENSE. The standard library's vendored modules have copies of it.
	if err := std.readLicenses(filepath.Join(root, "src", "vendor", "golang.org", "x", "crypto")); err != nil {
		return nil, err
	}

	all := []component{std}
	for _, module := range info.Deps {
		dir, err := goOutput("list", "-m", "-f", "{{.Dir}}", module.Path)
		if err != nil {
			return nil, err
		}
		c := component{ecosystem: "golang", name: module.Path, version: module.Version}
		if err := c.readLicenses(dir); err != nil {
			return nil, err
		}
		all = append(all, c)
	}
	return all, nil
}

func goOutput(args ...string) (string, error) {
	cmd := exec.CommandContext(context.Background(), "go", args...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("go %s: %w", strings.Join(args, " "), err)
	}
	return strings.TrimSpace(string(out)), nil
}

var licenseFile = regexp.MustCompile(`(?i)(^|[-_.])(licen[cs]e|copying|copyright|notice|patents)($|[-_.])`)

// accepted lists the licenses that fleet's dependencies may have. A license file matches an
// entry if it contains the text in "phrase" but not the text in "unless", which identifies a
// variant with more clauses.
var accepted = []struct{ id, phrase, unless string }{
	{"Apache-2.0", "apache license version 2 0", ""},
	{"BSD-2-Clause", "redistributions in binary form must reproduce", "endorse or promote"},
	{"BSD-3-Clause", "endorse or promote products derived from this software", "advertising materials"},
	{"ISC", "with or without fee is hereby granted provided that", ""},
	{"MIT", "furnished to do so subject to the following conditions", ""},
	{"MIT-0", "furnished to do so the software is provided", ""},
	{"MPL-2.0", "mozilla public license version 2 0", ""},
}

var punctuation = regexp.MustCompile(`\W+`)

func (c *component) recognize(text string) {
	words := punctuation.ReplaceAllString(strings.ToLower(text), " ")
	for _, l := range accepted {
		isVariant := l.unless != "" && strings.Contains(words, l.unless)
		matches := strings.Contains(words, l.phrase) && !isVariant
		if matches && !slices.Contains(c.licenses, l.id) {
			c.licenses = append(c.licenses, l.id)
		}
	}
}

// readLicenses collects a module's license files, including those of code that it has
// copied into subdirectories. A module without an accepted license is an error.
func (c *component) readLicenses(dir string) error {
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() {
			hidden := name != "." && d.Name()[0] == '.'
			testData := name != "." && d.Name() == "testdata"
			if hidden || testData {
				return fs.SkipDir
			}
			return nil
		}
		ext := path.Ext(name)
		if !licenseFile.MatchString(d.Name()) || ext == ".go" || ext == ".license" {
			return nil
		}

		text, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			return err
		}
		c.text += fmt.Sprintf("--- %s\n\n%s\n\n", name, strings.TrimRight(string(text), "\n"))
		c.recognize(string(text))
		return nil
	})
	if err != nil {
		return err
	}

	if len(c.licenses) == 0 {
		return fmt.Errorf("%s %s has none of the accepted licenses; read those in %s", c.name, c.version, dir)
	}
	return nil
}

// pageHeading matches "## NAME - VERSION (LICENSE)", where the license is optional.
var pageHeading = regexp.MustCompile(`(?m)^## (\S+) - (\S+)(?: \((.+)\))?$`)

// pageComponents returns the npm packages that Vite bundled into the web console.
func pageComponents(file string) ([]component, error) {
	b, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}

	var all []component
	texts := pageHeading.Split(string(b), -1)
	for i, m := range pageHeading.FindAllStringSubmatch(string(b), -1) {
		name, version, licenseID := m[1], m[2], m[3]
		text := strings.TrimSpace(texts[i+1]) // texts[0] precedes the first heading
		if licenseID == "" || text == "" {
			return nil, fmt.Errorf("%s has no license for %s", file, name)
		}
		all = append(all, component{
			ecosystem: "npm",
			name:      name,
			version:   version,
			licenses:  []string{licenseID},
			text:      text + "\n\n",
		})
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("%s lists no packages", file)
	}
	return all, nil
}
