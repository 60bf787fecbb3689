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

var repositoryParsers = map[string]func(string) []string{".list": parseSourcesList, ".sources": parseSources, ".repo": parseRepo}

func isOff(value string) bool {
	return slices.Contains([]string{"no", "false", "0", "off"}, strings.ToLower(strings.TrimSpace(value)))
}

// parseSourcesList reads lines such as "deb [options] URL SUITE COMPONENT".
func parseSourcesList(content string) (suites []string) {
	for line := range strings.Lines(content) {
		line, _, _ = strings.Cut(line, "#")
		if before, options, ok := strings.Cut(line, "["); ok && strings.TrimSpace(before) == "deb" {
			_, after, _ := strings.Cut(options, "]")
			line = "deb " + after
		}
		if words := strings.Fields(line); len(words) > 2 && words[0] == "deb" {
			suites = append(suites, words[2])
		}
	}
	return suites
}

// parseSources reads apt's deb822 format.
func parseSources(content string) (suites []string) {
	fields := map[string]string{}
	_ = parseStanzas(strings.NewReader(content), func(name string, value []byte) { //nolint:errcheck // reading a string cannot fail
		fields[strings.ToLower(name)] = string(value)
	}, func() {
		if slices.Contains(strings.Fields(fields["types"]), "deb") && !isOff(fields["enabled"]) {
			suites = append(suites, strings.Fields(fields["suites"])...)
		}
		clear(fields)
	})
	return suites
}

// parseRepo reads the INI format of yum and zypper. A repository is enabled by default.
func parseRepo(content string) (ids []string) {
	for _, section := range strings.Split("\n"+content, "\n[")[1:] {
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
