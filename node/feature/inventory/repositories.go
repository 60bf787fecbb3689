package inventory

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"fleet/node/spec/inventoryspec"
)

// repositories lists the enabled package repositories.
func (h host) repositories() (all []inventoryspec.Repository, _ error) {
	files := []string{"/etc/apt/sources.list"}
	for _, dir := range []string{"/etc/apt/sources.list.d", "/etc/yum.repos.d", "/etc/zypp/repos.d"} {
		entries, err := h.list(dir)
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			files = append(files, dir+"/"+e.Name())
		}
	}

	for _, file := range files {
		parse := repositoryParsers[path.Ext(file)]
		if parse == nil || !h.has(file) {
			continue
		}
		b, err := h.read(file)
		if err != nil {
			return nil, err
		}
		for _, name := range parse(string(b)) {
			all = append(all, inventoryspec.Repository{Name: name, File: file})
		}
	}
	return all, nil
}

// repositoryParsers has a parser for each file extension. It returns the names of the enabled
// repositories. apt's have no names, so their suites, such as "bookworm-security", are used.
var repositoryParsers = map[string]func(string) []string{".list": parseSourcesList, ".sources": parseSources, ".repo": parseRepo}

func isOff(value string) bool {
	return slices.Contains([]string{"no", "false", "0", "off"}, strings.ToLower(strings.TrimSpace(value)))
}

// parseSourcesList reads lines such as "deb [options] URL SUITE COMPONENT".
func parseSourcesList(content string) (suites []string) {
	for line := range strings.Lines(content) {
		line, _, _ = strings.Cut(line, "#")

		// The options can contain spaces, so remove them before counting words.
		before, rest, hasBracket := strings.Cut(line, "[")
		if hasBracket && strings.TrimSpace(before) == "deb" {
			_, afterOptions, _ := strings.Cut(rest, "]")
			line = "deb " + afterOptions
		}

		if words := strings.Fields(line); len(words) > 2 && words[0] == "deb" {
			suites = append(suites, words[2])
		}
	}
	return suites
}

// parseSources reads apt's deb822 format, in which blank lines separate stanzas such as:
//
//	Types: deb deb-src
//	Suites: bookworm bookworm-updates
//	Enabled: yes
func parseSources(content string) (suites []string) {
	stanza := map[string]string{}
	addField := func(name string, value []byte) { stanza[strings.ToLower(name)] = string(value) }
	endStanza := func() {
		hasBinaries := slices.Contains(strings.Fields(stanza["types"]), "deb")
		if hasBinaries && !isOff(stanza["enabled"]) {
			suites = append(suites, strings.Fields(stanza["suites"])...)
		}
		clear(stanza)
	}

	_ = parseStanzas(strings.NewReader(content), addField, endStanza) //nolint:errcheck // reading a string cannot fail
	return suites
}

// parseRepo reads the INI format of yum and zypper. A repository is enabled by default.
//
//	[epel]
//	enabled=0
func parseRepo(content string) (ids []string) {
	// The added line feed lets a header on the first line match. Text before any header is dropped.
	sections := strings.Split("\n"+content, "\n[")[1:]
	for _, section := range sections {
		id, settings, _ := strings.Cut(section, "]")
		enabled := ""
		for line := range strings.Lines(settings) {
			if key, value, _ := strings.Cut(line, "="); strings.TrimSpace(key) == "enabled" {
				enabled = cmp.Or(value, enabled)
			}
		}
		if !isOff(enabled) {
			ids = append(ids, id)
		}
	}
	return ids
}
