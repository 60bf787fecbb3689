package folder

// People write these files by hand, so they are not unmarshaled into structs. They are parsed into a
// tree, and each map is read with a fieldTable, which accepts loose spellings of keys and reports
// problems with their line numbers. For example, this reads {hosts: [web1, web2], all: no} into t:
//
//	fields := fieldTable{
//		{"Nodes|Hosts", rejectEmpty(parseInto(&t.Nodes, textsOf))},
//		{"All", parseInto(&t.All, boolOf)},
//	}
//	err := fields.read(tree)

import (
	"errors"
	"fmt"
	"strings"

	"fleet/node/lib/datafile"
	"fleet/node/spec/nodeset"
)

// value is a value of a YAML or JSON file. Scalars are text as it was written:
// 1.10 stays 1.10, and 0123 stays 0123.
type value = datafile.Node

// parseTree reads a JSON or YAML file.
func parseTree(b []byte) (*value, error) {
	return datafile.Parse(b, datafile.Options{MaxSize: MaxImport})
}

func isText(v *value) bool {
	return v.Kind != datafile.Null && v.Kind != datafile.List && v.Kind != datafile.Map
}

// textOf returns the text of a scalar other than null, or "".
func textOf(v *value) string {
	if v == nil || !isText(v) {
		return ""
	}
	return v.Text
}

// get returns the value of a key, matched case-insensitively, or nil.
func get(v *value, key string) *value {
	for _, p := range v.Pairs {
		if strings.EqualFold(p.Key, key) {
			return p.Value
		}
	}
	return nil
}

// linePrefix returns a value's line number as a message prefix.
func linePrefix(v *value) string {
	if v.Line == 0 {
		return ""
	}
	return fmt.Sprintf("line %d: ", v.Line)
}

// maxProblems is how many problems of one map or list are reported.
const maxProblems = 20

var separators = strings.NewReplacer("-", "", "_", "", " ", "")

// sameWord reports whether two words differ only in letter case, spaces, - and _.
func sameWord(a, b string) bool {
	return strings.EqualFold(separators.Replace(a), separators.Replace(b))
}

// keyReader reads the value of a key. It receives the key's name, never an alias.
type keyReader func(key string, v *value) error

// fieldTable lists the keys of a map, in the order in which errors suggest them.
type fieldTable []tableField

type tableField struct {
	key  string // the name, then any aliases: "Nodes|Hosts"
	read keyReader
}

// parseInto returns a keyReader that parses a value and stores the result in *to.
func parseInto[T any](to *T, parse func(key string, v *value) (T, error)) keyReader {
	return func(key string, v *value) (err error) {
		*to, err = parse(key, v)
		return err
	}
}

// bindReader binds the first argument of read.
func bindReader[T any](to T, read func(to T, key string, v *value) error) keyReader {
	return func(key string, v *value) error { return read(to, key, v) }
}

// ignored is the keyReader for a key that is allowed, but has no effect.
func ignored(string, *value) error { return nil }

// chooseReader uses one reader for the values that pass a test, and another for the rest.
func chooseReader(test func(*value) bool, then, otherwise keyReader) keyReader {
	return func(key string, v *value) error {
		if test(v) {
			return then(key, v)
		}
		return otherwise(key, v)
	}
}

func skipEmpty(read keyReader) keyReader   { return chooseReader(isEmpty, ignored, read) }
func rejectEmpty(read keyReader) keyReader { return chooseReader(isEmpty, errEmptySelector, read) }

// rejectNull rejects null, [] and {}, but accepts an empty string.
func rejectNull(read keyReader) keyReader { return chooseReader(isText, read, rejectEmpty(read)) }

// wrap returns a copy of the table with every reader wrapped by outer.
func (t fieldTable) wrap(outer func(keyReader) keyReader) (wrapped fieldTable) {
	for _, f := range t {
		wrapped = append(wrapped, tableField{f.key, outer(f.read)})
	}
	return wrapped
}

// pick returns the named fields, which must exist.
func (t fieldTable) pick(names ...string) (picked fieldTable) {
	for _, name := range names {
		picked = append(picked, t[t.index(name)])
	}
	return picked
}

// index finds a name or alias, as sameWord compares them. It returns -1 for an unknown key.
func (t fieldTable) index(key string) int {
	for i, f := range t {
		for spelling := range strings.SplitSeq(f.key, "|") {
			if sameWord(spelling, key) {
				return i
			}
		}
	}
	return -1
}

// read reads a map whose keys must be in the table, and returns the problems of all keys.
func (t fieldTable) read(v *value) error {
	var names, spellings []string
	for _, f := range t {
		all := strings.Split(f.key, "|")
		names = append(names, all[0])
		spellings = append(spellings, all...)
	}
	if v.Kind != datafile.Map {
		examples := names[:min(3, len(names))]
		return v.Errorf("expected a map with keys such as %s", strings.Join(examples, ", "))
	}

	seen := map[int]bool{} // by index, so that a name and its alias count as duplicates
	return collectErrors(v.Pairs, func(p datafile.Pair) error {
		i := t.index(p.Key)
		if i < 0 {
			if near := nodeset.Nearest(spellings, fmt.Sprintf("%.64s", p.Key)); near != "" {
				return p.Errorf("unknown key %.64q: did you mean %s?", p.Key, near)
			}
			return p.Errorf("unknown key %.64q: expected one of %s", p.Key, strings.Join(names, ", "))
		}

		if seen[i] {
			return p.Errorf("duplicate key %s", names[i])
		}
		seen[i] = true
		return t[i].read(names[i], p.Value)
	})
}

// collectErrors visits items until maxProblems have failed, and returns their errors.
func collectErrors[T any](items []T, visit func(T) error) error {
	var problems []error
	for _, item := range items {
		if err := visit(item); err != nil {
			problems = append(problems, err)
			if len(problems) == maxProblems {
				break
			}
		}
	}
	return errors.Join(problems...)
}

func isEmpty(v *value) bool {
	return strings.TrimSpace(textOf(v)) == "" && len(v.Items)+len(v.Pairs) == 0
}

// stringOf reads a scalar. Null is "".
func stringOf(key string, v *value) (string, error) {
	if !isText(v) && v.Kind != datafile.Null {
		return "", v.Errorf("%s must be a string", key)
	}
	return textOf(v), nil
}

func boolOf(key string, v *value) (bool, error) {
	switch strings.ToLower(textOf(v)) {
	case "true", "yes":
		return true, nil
	case "false", "no":
		return false, nil
	}
	return false, v.Errorf("%s must be true or false", key)
}

// listOf returns the items of a list, or any other value as the only item.
func listOf(v *value) []*value {
	if v.Kind == datafile.List {
		return v.Items
	}
	return []*value{v}
}

func textsOf(key string, v *value) ([]string, error) {
	texts := []string{}
	for _, item := range listOf(v) {
		if !isText(item) {
			return nil, v.Errorf("%.140s must be a string or a list of strings", key)
		}
		texts = append(texts, item.Text)
	}
	return texts, nil
}
