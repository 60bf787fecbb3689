package config

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/datafile"
	"fleet/node/lib/savedtext"
)

// The file is read from its syntax tree and not into the struct: a decoder
// stops at the first mistake and forgets the lines, and whoever mends a file
// wants all mistakes, each with its place and with what is allowed there.

// entry is one value of the file.
type entry struct {
	key   string // dotted
	value string
	line  int
	kind  string // "" for a plain value, else what stands there instead
}

// merge reads a file over the defaults. name is for messages. What is wrong
// with the form is in the error; what is wrong with the values is for Validate.
func (c *Config) merge(b []byte, name string) error {
	if len(b) > maxFile {
		return fleet.Errorf(fleet.TooLarge, "configuration file %s: larger than %d bytes", name, maxFile)
	}
	entries, err := parseFile(b)
	if err != nil {
		return fleet.Errorf(fleet.Invalid, "configuration file %s: %w", name, err)
	}
	c.file = name
	c.Version = Version       // what does not say so: a block copied from a page is a whole file
	first := map[string]int{} // key -> line
	for _, e := range entries {
		if line, twice := first[e.key]; twice {
			c.bad(e.line, "duplicate key %s, first set on line %d", e.key, line)
			continue
		}
		first[e.key] = e.line
		c.take(e)
	}
	if c.Version != Version && c.Version != 0 {
		c.bad(first["version"], "unsupported version %d: this release reads version %d", c.Version, Version)
	}
	return nil
}

// take sets one value or notes what is wrong with it.
func (c *Config) take(e entry) {
	if e.key == "version" {
		n, err := strconv.Atoi(e.value)
		if err != nil || n <= 0 || e.kind != "" {
			c.bad(e.line, "version is not a number: write \"version: %d\"", Version)
			n = 0
		}
		c.Version = n
		return
	}
	set := settingOf(e.key)
	switch {
	case set == nil && isGroup(e.key):
		c.bad(e.line, "%s is a section: indent its keys below it: %s", e.key, strings.Join(keysBelow(e.key), ", "))
	case set == nil:
		hint := "valid keys: " + strings.Join(keys(), ", ")
		if s := similar(e.key); s != "" {
			hint = "did you mean " + s + "?"
		}
		c.bad(e.line, "unknown key %.60q; %s", e.key, hint)
	case e.kind != "":
		c.bad(e.line, "%s is %s; expected %s", e.key, e.kind, set.allowed)
	default:
		*set.field(c) = e.value
		c.sources[e.key], c.lines[e.key] = c.file, e.line
	}
}

// bad notes a problem of the file.
func (c *Config) bad(line int, format string, args ...any) {
	c.problems = append(c.problems, problem{line, fmt.Sprintf("line %d: ", line) + fmt.Sprintf(format, args...)})
}

// problem is one thing that is wrong, with its line in the file or 0.
type problem struct {
	line int
	text string
}

// maxEntries bounds what is looked at of a file; there are a dozen keys.
const maxEntries = 1000

// parseFile flattens the file; one that says nothing yet has no entries. The error
// is of YAML's grammar, or says that there is no mapping.
func parseFile(b []byte) ([]entry, error) {
	// Frozen: an upgraded agent must start with the file that it had. Comments may be in any code page.
	text, err := savedtext.UTF8(b)
	if err != nil {
		return nil, err
	}
	text = bytes.ToValidUTF8(text, []byte("\uFFFD"))
	root, err := datafile.Parse(text, datafile.Options{Format: datafile.YAML, MaxSize: len(text), Repeats: true, Frozen: true})
	switch {
	case err != nil:
		return nil, err
	case root.Line == 0:
		return nil, nil
	case root.Kind != datafile.Map:
		return nil, datafile.ExplainSpace(text, root.Errorf(`expected "key: value"`))
	}
	entries := flatten("", root)
	if len(entries) > maxEntries {
		return nil, fmt.Errorf("line %d: more than %d values", entries[maxEntries].line, maxEntries)
	}
	return entries, nil
}

func flatten(prefix string, n *datafile.Node) (entries []entry) {
	for _, p := range n.Pairs {
		e := entry{key: prefix + p.Key, line: int(p.Line)}
		switch p.Value.Kind {
		case datafile.Map:
			if prefix == "" && isGroup(e.key) {
				entries = append(entries, flatten(e.key+".", p.Value)...)
				continue
			}
			e.kind = "a map"
		case datafile.Null:
			e.kind = "empty"
		case datafile.List:
			e.kind = "a list"
		default:
			e.value = p.Value.Text
		}
		entries = append(entries, e)
	}
	return entries
}

func settingOf(key string) *setting {
	for i := range settings {
		if settings[i].key == key {
			return &settings[i]
		}
	}
	return nil
}

// keys are all that may stand in a file.
func keys() []string {
	all := []string{"version"}
	for _, set := range settings {
		all = append(all, set.key)
	}
	return all
}

func keysBelow(group string) []string {
	var below []string
	for _, k := range keys() {
		if rest, ok := strings.CutPrefix(k, group+"."); ok {
			below = append(below, rest)
		}
	}
	return below
}

func isGroup(key string) bool { return len(keysBelow(key)) > 0 }

// similar is the key that was probably meant.
func similar(typed string) string {
	best, distance := "", 3
	for _, k := range keys() {
		_, last, _ := strings.Cut(k, ".")
		switch {
		case normal(k) == normal(typed), last != "" && normal(last) == normal(typed):
			return k
		}
		for _, word := range []string{k, last} {
			if d := fleet.Slips(normal(word), normal(typed)); word != "" && d < distance {
				best, distance = k, d
			}
		}
	}
	return best
}

// normal takes out how words are joined: data_dir and dataDir are data-dir.
func normal(s string) string {
	return strings.ToLower(strings.NewReplacer("-", "", "_", "", " ", "").Replace(s))
}

// EncodeChanges writes a file with what is not the default, for a service that
// is to run with the configuration that this process has. The host's name is
// not in it: it counts at enrolment only. Nil means that there is nothing to say.
func (c *Config) EncodeChanges() []byte {
	plain := Default()
	var b strings.Builder
	group := ""
	for _, set := range settings {
		value := *set.field(c)
		if value == *set.field(plain) || set.key == "name" || set.key == "socket" && c.sources["socket"] == fromDataDir {
			continue
		}
		head, rest, grouped := strings.Cut(set.key, ".")
		if !grouped {
			fmt.Fprintf(&b, "%s: %s\n", set.key, strconv.Quote(value))
			continue
		}
		if head != group {
			fmt.Fprintf(&b, "%s:\n", head)
			group = head
		}
		fmt.Fprintf(&b, "  %s: %s\n", rest, strconv.Quote(value))
	}
	if b.Len() == 0 {
		return nil
	}
	return []byte(fmt.Sprintf("# Written by fleet. \"fleet agent --help\" names what may stand here.\nversion: %d\n", Version) + b.String())
}

// Difference is a value that two configurations do not share.
type Difference struct {
	Key           string
	Mine, Other   string
	Source        string // of Mine
	OtherDeclares bool   // the other one does not have its default
}

// Differences are the values of c, the host's name at enrolment excepted, that
// other has otherwise.
func (c *Config) Differences(other *Config) []Difference {
	var all []Difference
	for _, set := range settings {
		mine, theirs := *set.field(c), *set.field(other)
		if mine == theirs || set.key == "name" || set.key == "socket" && c.sources["socket"] == fromDataDir {
			continue
		}
		_, declared := other.sources[set.key]
		all = append(all, Difference{set.key, mine, theirs, c.Source(set.key), declared})
	}
	return all
}

// Value is one value of a configuration.
type Value struct {
	Key     string `json:"Key"`
	Value   string `json:"Value"`
	Source  string `json:"Source"` // see Config.Source
	Line    int    `json:"Line,omitempty"`
	Flag    string `json:"Flag,omitempty"`
	Env     string `json:"Env"`
	Allowed string `json:"Allowed"`
}

// Values are all values in the order of the file, each with its source.
func (c *Config) Values() []Value {
	all := make([]Value, 0, len(settings))
	for _, set := range settings {
		line := 0
		if c.Source(set.key) == c.file {
			line = c.lines[set.key]
		}
		flag := ""
		if set.flag != "" {
			flag = "--" + set.flag
		}
		all = append(all, Value{set.key, *set.field(c), c.Source(set.key), line, flag, set.env, set.allowed})
	}
	return all
}

// Settings returns the values that a running agent uses, by key. The name is left
// out because it only applies at enrolment.
func (c *Config) Settings() map[string]string {
	all := map[string]string{}
	for _, set := range settings {
		all[set.key] = *set.field(c)
	}
	delete(all, "name")
	return all
}
