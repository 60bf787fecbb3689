// Package folder represents a fleet's definitions as a directory that can be kept in git. Each
// definition has its own file, except that one file can hold many parameters. The package
// reads and writes such directories, and imports definitions from other formats.
//
// A document or runbook is a file in SSM's format, and the file is its content. A parameter
// file declares its kind:
//
//	kind: parameters
//	parameters:
//	  /app/db/url: postgres://db1/app
//	  /app/hosts: [web1, web2]
//	  /app/mode: {value: fast, description: startup mode, pattern: fast|slow}
//
// Grants, which control who may read parameters, have their own files (kindGrants). So do
// patch baselines (kind: baseline), whose content is the file itself, and all types with a
// Kind in definition.Types.
//
// The package never contacts a fleet; callers supply the fleet's state.
package folder

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/lib/savedtext"
	"fleet/node/spec/definition"
)

// Types of definitions.
const (
	Document  = "Document"
	Parameter = "Parameter"
	Rule      = "ComplianceRule" // a .sql file
	Baseline  = "Baseline"
)

// Attributes of a parameter.
const (
	AttributeType        = "Type" // StringList; absent for a String, unless it looks like a credential
	AttributeDescription = "Description"
	AttributePattern     = "AllowedPattern"
)

// Limits of a folder.
const (
	MaxFiles = 20_000
	MaxFile  = 4 << 20 // bytes

	MaxFolder = 128 << 20 // bytes in all files of definitions

	MaxImport = 64 << 20 // bytes per imported file
)

// Item is a definition in a folder.
type Item struct {
	Type       string
	Name       string
	Content    []byte
	Attributes map[string]string

	// File is the path relative to the folder. Line is the line number in it, if known.
	File string
	Line int
}

// Key uniquely identifies a definition.
func (i *Item) Key() string { return i.Type + " " + i.Name }

// Equal reports whether two items have the same content and attributes.
func (i *Item) Equal(j *Item) bool {
	return bytes.Equal(i.Content, j.Content) && maps.Equal(i.Attributes, j.Attributes)
}

// Read reads a folder, and reports the errors of all its files together. It ignores hidden
// files and files that are not YAML, JSON or SQL. Symbolic links are followed.
func Read(dir string) ([]*Item, error) {
	f, err := ReadExcept(dir, nil)
	return f.Items, err
}

// ReadExcept is Read, but ignores the files of some kinds that this release does not know.
// The folder is never nil.
func ReadExcept(dir string, newerKinds []string) (*Folder, error) {
	const lenient = false
	return readFolder(dir, lenient, newerKinds)
}

// readFolder returns what it could read even after an error. If lenient is set, it is not an error
// that the source files of a document cannot be embedded.
func readFolder(dir string, lenient bool, newerKinds []string) (*Folder, error) {
	f := &Folder{Dir: dir}
	info, err := os.Stat(dir)
	if err != nil {
		return f, err
	}
	if !info.IsDir() {
		return f, fmt.Errorf("%s is a file: specify the folder that contains it", dir)
	}

	// If a part of the folder cannot be listed, still report the problems in the rest.
	files, listErr := definitionFiles(dir)
	problems := []error{listErr}
	definedIn := map[string]string{} // file paths, by Item.Key
	for _, file := range readFiles(dir, files, lenient) {
		path := file.path
		unknown, ok := errors.AsType[*UnknownKindError](file.err)
		if ok && slices.Contains(newerKinds, strings.ToLower(unknown.Kind)) {
			f.Ignored = append(f.Ignored, file.name)
			continue
		}
		if file.err != nil {
			problems = append(problems, fmt.Errorf("%s: %w", path, file.err))
			continue
		}

		for _, item := range file.items {
			if other, duplicate := definedIn[item.Key()]; duplicate {
				problems = append(problems, fmt.Errorf("%s: %s is also defined in %s", path, item.Name, other))
				continue
			}
			definedIn[item.Key()] = path
			f.Items = append(f.Items, item)
		}
	}
	return f, errors.Join(problems...)
}

func isDefinitionFile(path string) bool {
	return slices.Contains([]string{".yaml", ".yml", ".json", ".sql"}, strings.ToLower(filepath.Ext(path)))
}

func readFile(path, rel string) ([]*Item, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if info.Size() > MaxFile {
		return nil, fmt.Errorf("%d bytes exceeds the limit of %d", info.Size(), MaxFile)
	}

	b, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	text, err := savedtext.Decode(b)
	if err != nil {
		return nil, err
	}
	return parseFile(path, rel, text)
}

// parseFile returns the definitions in the text of a folder's file.
func parseFile(path, rel string, text []byte) ([]*Item, error) {
	name := strings.TrimSuffix(filepath.Base(path), filepath.Ext(path))
	wholeFileAs := func(typ string) []*Item { return []*Item{{Type: typ, Name: name, Content: text, File: rel}} }
	if strings.EqualFold(filepath.Ext(path), ".sql") {
		return wholeFileAs(Rule), nil
	}

	// The key schemaVersion marks a document or runbook. Leave its syntax errors to document validation.
	tree, err := parseTree(text)
	if err != nil && bytes.Contains(text, []byte("schemaVersion")) {
		return wholeFileAs(DocumentType(text)), nil
	}
	if err != nil {
		return nil, err
	}

	switch {
	case awsAssociation(tree) != nil:
		return nil, errors.New(`convert the output of "aws ssm describe-association" first: fleet import FILE --to DIR`)
	case typeOf(tree) != "":
		if stated := field(tree, "Name"); stated != "" && stated != name {
			return nil, fmt.Errorf("the file defines the %s %s, but has Name: %.80s; remove that key, or rename the file",
				strings.ToLower(typeOf(tree)), name, stated)
		}
		return wholeFileAs(typeOf(tree)), nil
	case strings.EqualFold(field(tree, "kind"), kindLabels):
		return []*Item{{Type: Labels, Name: LabelsName, Content: text, File: rel}}, nil
	case isBaseline(tree):
		return wholeFileAs(Baseline), nil
	case get(tree, "schemaVersion") != nil:
		return wholeFileAs(DocumentType(text)), nil
	default:
		return parseListFile(tree, rel)
	}
}

// parseListFile reads a file of grants, or else of parameters. It may return items with an error.
func parseListFile(tree *value, rel string) (items []*Item, err error) {
	isGrants := strings.EqualFold(field(tree, "kind"), kindGrants)
	switch {
	case isGrants && statesNoGrants(tree):
		items = []*Item{{Type: NoGrants, Name: rel}}
	case isGrants:
		items, err = parseGrants(tree)
	default:
		items, err = parseParameters(tree)
	}
	for _, item := range items {
		item.File = rel
	}
	return items, err
}

// typeOf returns the name of the definition type that matches a file's stated or inferred
// kind, or "" if there is none.
func typeOf(tree *value) string {
	kind := strings.ToLower(field(tree, "kind"))
	if isRole(tree) {
		kind = kindRole
	} else if isAWSWindow(tree) {
		kind = kindWindow
	}

	for _, t := range definition.InFolders() {
		if kind != "" && t.Kind == kind {
			return t.Name
		}
	}
	return ""
}

// kinds lists the values of "kind:" for a message.
func kinds() string {
	all := []string{kindParameters, kindGrants, "baseline", kindLabels}
	for _, t := range definition.InFolders() {
		if t.Kind != "" {
			all = append(all, t.Kind)
		}
	}
	return strings.Join(all[:len(all)-1], ", ") + " or " + all[len(all)-1]
}

// isBaseline recognizes a patch baseline by its kind, or by SSM's output format.
func isBaseline(tree *value) bool {
	if kind := get(tree, "kind"); kind != nil {
		return strings.EqualFold(textOf(kind), Baseline)
	}
	return get(tree, "OperatingSystem") != nil
}

// sorted orders items by type and name.
func sorted(items []*Item) []*Item {
	return slices.SortedFunc(slices.Values(items), func(a, b *Item) int { return strings.Compare(a.Key(), b.Key()) })
}
