package services

// "systemctl enable" creates the symbolic links that a unit's [Install] section asks for. If
// app.service has
//
//	[Install]
//	WantedBy=multi-user.target
//
// the link is multi-user.target.wants/app.service. But systemd reports a unit as enabled if any link
// to it exists, even one from an earlier version of the section. So this file reads the section
// itself, to find the links that are missing. An id is a unit's full name, such as app.service.

import (
	"os"
	"path"
	"slices"
	"strings"
)

// installDirs are the directories of units that can be enabled, by priority. Links go in the first.
var installDirs = []string{
	"/etc/systemd/system",
	"/run/systemd/system",
	"/usr/local/lib/systemd/system",
	"/usr/lib/systemd/system",
	"/lib/systemd/system",
}

// missingLinks returns the links that enabling a unit would add.
func missingLinks(id string) []string {
	return slices.DeleteFunc(readInstall(id).links(id), func(link string) bool {
		_, err := os.Lstat(path.Join(installDirs[0], link))
		return err == nil
	})
}

// installSettings has the names that each key of the section lists.
type installSettings map[string][]string

// readInstall reads the unit's files, because systemd does not report the section.
func readInstall(id string) installSettings {
	names := []string{id}
	if prefix, _, ok := strings.Cut(id, "@"); ok { // app@one.service also uses its template, app@.service
		names = append(names, prefix+"@"+path.Ext(id))
	}

	// The first unit file that exists is used, along with the drop-ins from all directories.
	var text []byte
	var dropInDirs []string
	for _, name := range names {
		for _, dir := range installDirs {
			dropInDirs = append(dropInDirs, path.Join(dir, name+".d"))
			if text == nil {
				text, _ = os.ReadFile(path.Join(dir, name)) // a SysV script has no unit file
			}
		}
	}
	for _, file := range ConfFiles(dropInDirs) {
		more, _ := os.ReadFile(file) // systemd skips a dangling link too
		// The separator ends any continued line and [Install] section of the previous file.
		text = slices.Concat(text, []byte("\n\n[Unit]\n"), more)
	}
	return parseInstall(id, string(text))
}

// instanceOf returns "one" for app@one.service, and "" for a unit that is not an instance of a template.
func instanceOf(id string) string {
	_, instance, _ := strings.Cut(strings.TrimSuffix(id, path.Ext(id)), "@")
	return instance
}

// logicalLines returns the lines of a unit file without comments. A line that ends with a backslash
// is joined with the next.
func logicalLines(text string) (lines []string) {
	continued := ""
	for line := range strings.Lines(text + "\n\n") { // the blank line ends a final continued line
		line = strings.TrimSpace(line)
		if strings.HasPrefix(line, "#") || strings.HasPrefix(line, ";") {
			continue
		}
		if start, continues := strings.CutSuffix(line, `\`); continues {
			continued += start + " "
			continue
		}
		lines = append(lines, continued+line)
		continued = ""
	}
	return lines
}

// parseInstall returns the settings of all [Install] sections in the text of a unit.
//
// A name can contain specifiers, which are systemd's placeholders. Only %i, the instance, is
// expanded. Names with any other are omitted, as are words that cannot be the name of a unit.
func parseInstall(id, text string) installSettings {
	values := installSettings{}
	section := ""
	for _, line := range logicalLines(text) {
		key, value, _ := strings.Cut(line, "=")
		key = strings.TrimSpace(key)
		switch {
		case strings.HasPrefix(line, "["):
			section = line
		case section != "[Install]":
			continue
		case value == "": // an empty assignment resets the list
			delete(values, key)
		default:
			for name := range strings.FieldsSeq(strings.ReplaceAll(value, "%i", instanceOf(id))) {
				name = strings.Trim(name, `"'`)
				if path.Ext(name) != "" && !strings.ContainsAny(name, "%/") {
					values[key] = append(values[key], name)
				}
			}
		}
	}
	return values
}

// links returns the links for WantedBy, RequiredBy and Alias, except the aliases of templates.
func (values installSettings) links(id string) (links []string) {
	for _, name := range values["WantedBy"] {
		links = append(links, name+".wants/"+id)
	}
	for _, name := range values["RequiredBy"] {
		links = append(links, name+".requires/"+id)
	}
	for _, name := range values["Alias"] {
		if instanceOf(id) == "" && name != id {
			links = append(links, name)
		}
	}

	slices.Sort(links)
	return slices.Compact(links)
}
