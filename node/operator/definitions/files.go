package definitions

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/datafile"
	"fleet/node/lib/savedtext"
	"fleet/node/operator"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
	"fleet/raftfsm/entry"
)

// DecodeFile returns the text of a document or baseline file, and the definition's
// name: the file's name without its extension. The path "-" gives no name.
func DecodeFile(path string, b []byte) (name string, content []byte, err error) {
	if path != "-" {
		name = filepath.Base(path)
		ext := filepath.Ext(name)
		known := slices.Contains([]string{".json", ".yaml", ".yml"}, strings.ToLower(ext))
		if known && ext != name { // a file named ".json" would be left without a name
			name = strings.TrimSuffix(name, ext)
		}
	}

	content, err = decodeContent(path, b)
	if err != nil {
		return "", nil, fleet.Errorf(fleet.Invalid, "%s: %w", path, err)
	}
	return name, content, nil
}

// decodeContent returns the text of a file. If it is a document whose steps name local files as
// their source, the text includes those files.
func decodeContent(path string, b []byte) ([]byte, error) {
	text, err := savedtext.Decode(b)
	if err != nil {
		return nil, err
	}
	if strings.TrimSpace(string(text)) == "" {
		return nil, errors.New("file is empty")
	}

	withSources, _, err := folder.EmbedSources(path, text)
	return withSources, err
}

// CheckDocument validates a document. It returns a one-line summary, and notes about
// anything that is valid but may surprise.
func CheckDocument(path string, content []byte) (summary string, notes []string, err error) {
	if folder.DocumentType(content) == fleet.RunbookType {
		return "", nil, fleet.CodeErrorf(fleet.Invalid, "InvalidDocumentContent", "%s is an Automation runbook (schemaVersion 0.3), not a command document", path).
			WithHint("store it with: fleet runbook put %s", path)
	}

	d, problems := document.Read(content)
	if notes, err = Report(path, problems); err != nil {
		return "", notes, err
	}

	summary = fmt.Sprintf("schema %s, %s", d.SchemaVersion, operator.Count(len(d.Steps), "step"))
	if parameters := slices.Sorted(maps.Keys(d.Parameters)); len(parameters) > 0 {
		summary += ", parameters: " + strings.Join(parameters, ", ")
	}
	return summary, notes, nil
}

// Report formats the problems of a file as compilers do. err lists all that are not warnings.
func Report(path string, problems []document.Problem) (warnings []string, err error) {
	var wrong []string
	for _, p := range problems {
		text := formatProblem(path, p)
		if p.Warning {
			warnings = append(warnings, text)
		} else {
			wrong = append(wrong, text)
		}
	}

	if len(wrong) > 0 {
		err = fleet.CodeErrorf(fleet.Invalid, "InvalidDocumentContent", "%s", strings.Join(wrong, "\n"))
	}
	return warnings, err
}

// formatProblem returns a line such as "deploy.yaml:12:5: TEXT". It omits a line or column
// number of 0, which means that it is unknown.
func formatProblem(path string, p document.Problem) string {
	text := p.String() // starts with "LINE:COLUMN:" if the line is known
	if p.Line == 0 {
		return path + ": " + text
	}
	if rest, noColumn := strings.CutPrefix(text, fmt.Sprintf("%d:0:", p.Line)); noColumn {
		return fmt.Sprintf("%s:%d:%s", path, p.Line, rest)
	}
	return path + ":" + text
}

// CheckBaseline validates a baseline. It returns a one-line summary, and a warning for
// each part that can never match.
func CheckBaseline(path string, content []byte) (summary string, warnings []string, err error) {
	b, err := definition.ParseNewBaseline(content)
	if err != nil {
		return "", nil, fleet.Errorf(fleet.Invalid, "%s: %w", path, err)
	}
	for _, flaw := range b.Flaws() {
		warnings = append(warnings, path+": "+flaw+"; hosts with this baseline will be unknown")
	}
	return fmt.Sprintf("%s, %s, for %s", b.OperatingSystem, operator.Count(len(b.Rules), "rule"), BaselineHosts(b)), warnings, nil
}

// BaselineHosts describes the hosts that a baseline applies to.
func BaselineHosts(b *definition.Baseline) string {
	var parts []string
	if len(b.PatchGroups) > 0 {
		parts = append(parts, "group "+strings.Join(b.PatchGroups, ", "))
	}
	if b.Default {
		parts = append(parts, "all others")
	}
	return cmp.Or(strings.Join(parts, "; "), "who names it")
}

// DocumentParameters merges the parameter file at path, if any, with the words of the
// form KEY=VALUE. A repeated key makes a list.
func DocumentParameters(path string, words []string) (map[string][]string, error) {
	all := map[string][]string{}
	if path != "" {
		if err := ReadParameters(path, all); err != nil {
			return nil, fleet.Errorf(fleet.Invalid, "--param-file %s: %w", path, err)
		}
	}

	inWords := map[string]bool{}
	for _, word := range words {
		key, value, ok := strings.Cut(word, "=")
		if !ok {
			continue
		}
		if err := operator.CheckText(value); err != nil {
			return nil, operator.Usagef("parameter %.64q: %s", key, err)
		}

		// The first word with a key replaces the file's values. Later ones add to the list.
		if !inWords[key] {
			inWords[key] = true
			all[key] = nil
		}
		all[key] = append(all[key], value)
	}
	return all, nil
}

// ParameterFromFile turns KEY=FILE into KEY=VALUE. The value is the file's text, byte for byte.
func ParameterFromFile(pair string) (string, error) {
	key, path, _ := strings.Cut(pair, "=")
	if key == "" || path == "" {
		return "", errors.New("expected KEY=FILE")
	}
	b, err := bounded.ReadFile(path, entry.MaxRequest)
	if err != nil {
		return "", err
	}
	return key + "=" + string(b), operator.CheckText(string(b))
}

// ReadParameters reads a --param-file: a map of names to a value or a list of values.
// Numbers keep their spelling.
func ReadParameters(path string, to map[string][]string) error {
	b, err := bounded.ReadFile(path, entry.MaxRequest)
	if err != nil {
		return err
	}
	root, err := datafile.Parse(b, datafile.Options{MaxSize: entry.MaxRequest})
	if err != nil {
		return err
	}
	if root.Kind != datafile.Map && root.Kind != datafile.Null {
		return root.Errorf(`expected "name: value"`)
	}

	for _, p := range root.Pairs {
		list := []*datafile.Node{p.Value}
		if p.Value.Kind == datafile.List {
			list = p.Value.Items
		}

		to[p.Key] = []string{}
		for _, v := range list {
			text := v.Text
			switch v.Kind {
			case datafile.Null, datafile.Map, datafile.List:
				return p.Errorf("%s must be a string or a list of strings", p.Key)
			case datafile.Bool:
				text = strings.ToLower(text)
			}
			to[p.Key] = append(to[p.Key], text)
		}
	}
	return nil
}
