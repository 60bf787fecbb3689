// Package ansibleinventory reads the hosts, groups and connection variables of a static Ansible
// inventory in INI or YAML.
//
// It never runs anything, so scripts, plugins, templates and Ansible Vault are unsupported. Where
// Ansible would warn and skip a part of the file, this package returns an error. Inventories often
// contain passwords, so errors give a line number instead of quoting the line.
package ansibleinventory

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/savedtext"
)

const vaultHeader = "$ANSIBLE_VAULT;"

// Host is a host of an inventory.
type Host struct {
	Name   string
	Groups []string          // sorted; includes their ancestors, but not "all" or "ungrouped"
	Vars   map[string]string // the ansible_* variables, merged by Ansible's precedence; see Var
}

// Var returns the first of the named variables that is set, or "". It fails if only Ansible
// could compute the value, or if it is too long. Such a value is no obstacle until a caller needs it.
func (h Host) Var(names ...string) (string, error) {
	for _, name := range names {
		value := h.Vars[name]
		switch {
		case strings.HasPrefix(value, vaultHeader):
			return "", fleet.Errorf(fleet.Invalid, "%s of %s: Ansible Vault is not supported", name, h.Name)
		case strings.Contains(value, "{{"), strings.Contains(value, "{%"):
			return "", fleet.Errorf(fleet.Invalid, "%s of %s: templates are not supported", name, h.Name)
		case len(value) > maxValueLength:
			return "", fleet.Errorf(fleet.Invalid, "%s of %s is longer than %d bytes", name, h.Name, maxValueLength)
		case value != "":
			return value, nil
		}
	}
	return "", nil
}

// needsAnsible is an error for a feature that ansible-inventory can convert to a static inventory.
type needsAnsible string

func (feature needsAnsible) Error() string { return string(feature) + " is not supported" }

// Load reads an inventory file, and the group_vars and host_vars beside it. It returns the hosts
// in the order in which they first appear.
func Load(path string) ([]Host, error) {
	hosts, err := load(path)
	if err == nil {
		return hosts, nil
	}

	invalid := fleet.Errorf(fleet.Invalid, "inventory %s: %w", path, err)
	if _, ok := errors.AsType[needsAnsible](err); ok {
		return nil, invalid.WithHint("let Ansible convert it: --inventory <(ansible-inventory -i %s --list --yaml)", path)
	}
	return nil, invalid
}

func load(path string) ([]Host, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if info.IsDir() {
		return nil, needsAnsible("a directory of inventories")
	}

	text, err := readText(path)
	if err != nil {
		return nil, err
	}
	inv, err := parse(text, filepath.Ext(path))
	if err != nil {
		return nil, err
	}
	if err := inv.readVarsFiles(filepath.Dir(path)); err != nil {
		return nil, err
	}
	return inv.resolve()
}

// readText reads an inventory or a file of variables.
func readText(path string) ([]byte, error) {
	saved, err := bounded.ReadFile(path, maxFileSize)
	if err != nil {
		return nil, err
	}
	text, err := savedtext.Decode(saved)
	if err != nil {
		return nil, err
	}
	if bytes.HasPrefix(text, []byte(vaultHeader)) {
		return nil, needsAnsible("Ansible Vault")
	}

	// For Ansible, a carriage return alone also ends a line.
	return bytes.ReplaceAll(text, []byte("\r"), []byte("\n")), nil
}

var (
	yamlExtensions = []string{".yml", ".yaml", ".json"}

	// yamlStart matches a text that starts with "---", "{" or "key:" after any comments.
	// None of these is valid in INI.
	yamlStart = lazyregexp.New(`^(\s*#.*\n)*\s*(---|\{|[^\s;#]+:(\s|$))`)
)

// parse reads an inventory in either format. Ansible accepts INI under any file name, so the
// content decides between the two.
func parse(text []byte, extension string) (*inventory, error) {
	switch {
	case bytes.HasPrefix(text, []byte("#!")):
		return nil, needsAnsible("an inventory script")
	case extension == ".toml":
		return nil, needsAnsible("TOML")
	case yamlStart.Match(text):
		return parseYAML(text)
	}

	inv, err := parseINI(string(text))
	if err != nil && slices.Contains(yamlExtensions, extension) {
		return parseYAML(text)
	}
	return inv, err
}
