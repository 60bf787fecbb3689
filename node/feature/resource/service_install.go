package resource

// A unit's [Install] section. systemd calls a unit enabled if any link to it exists, even one
// that an earlier version of the section created.

import (
	"os"
	"path"
	"slices"
	"strings"
)

// installDirs are the directories of units that can be enabled, by priority. Links go in the first.
var installDirs = []string{"/etc/systemd/system", "/run/systemd/system", "/usr/local/lib/systemd/system", "/usr/lib/systemd/system", "/lib/systemd/system"}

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
	if prefix, _, ok := strings.Cut(id, "@"); ok {
		names = append(names, prefix+"@"+path.Ext(id))
	}
	var text []byte
	var dirs []string
	for _, name := range names {
		for _, dir := range installDirs {
			if dirs = append(dirs, path.Join(dir, name+".d")); text == nil {
				text, _ = os.ReadFile(path.Join(dir, name)) // a SysV script has no unit file
			}
		}
	}
	for _, file := range confFiles(dirs) {
		more, _ := os.ReadFile(file) // systemd skips a dangling link too
		text = slices.Concat(text, []byte("\n\n[Unit]\n"), more)
	}
	return parseInstall(id, string(text))
}

func instanceOf(id string) string {
	_, instance, _ := strings.Cut(strings.TrimSuffix(id, path.Ext(id)), "@")
	return instance
}

// parseInstall omits names with a specifier other than %i.
func parseInstall(id, text string) installSettings {
	values, section, continued := installSettings{}, "", ""
	for line := range strings.Lines(text + "\n\n") {
		if line = strings.TrimSpace(line); strings.IndexAny(line, "#;") == 0 {
			continue
		}
		line, continued = continued+line, ""
		key, value, _ := strings.Cut(line, "=")
		switch key = strings.TrimSpace(key); {
		case strings.HasSuffix(line, `\`):
			continued = line[:len(line)-1] + " "
		case strings.HasPrefix(line, "["):
			section = line
		case section != "[Install]":
		case value == "":
			delete(values, key)
		default:
			for name := range strings.FieldsSeq(strings.ReplaceAll(value, "%i", instanceOf(id))) {
				if name = strings.Trim(name, `"'`); path.Ext(name) != "" && !strings.ContainsAny(name, "%/") {
					values[key] = append(values[key], name)
				}
			}
		}
	}
	return values
}

// links returns the links for WantedBy, RequiredBy and Alias, except the aliases of templates.
func (values installSettings) links(id string) (links []string) {
	for key, suffix := range map[string]string{"WantedBy": ".wants/" + id, "RequiredBy": ".requires/" + id, "Alias": ""} {
		for _, name := range values[key] {
			if key != "Alias" || instanceOf(id) == "" && name != id {
				links = append(links, name+suffix)
			}
		}
	}
	slices.Sort(links)
	return slices.Compact(links)
}
