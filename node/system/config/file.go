package config

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"

	"fleet/node/fleet"
	"fleet/node/lib/datafile"
	"fleet/node/lib/savedtext"
)

// The file is read from its syntax tree, because a struct decoder stops at the first error and
// loses line numbers. Users need all errors, each with its line and the valid values.

// entry is one value of the file.
type entry struct {
	key   string // dotted path, such as log.level
	value string
	line  int
	kind  string // "" for a scalar; otherwise "a map", "a list" or "empty"
}

// invalidVersion stands for a version that applyEntry has already reported as a problem.
const invalidVersion = 0

// merge applies a file over the defaults; name is used in messages. It returns syntax errors,
// and leaves invalid keys and values for Validate to report.
func (c *Config) merge(b []byte, name string) error {
	if len(b) > maxFile {
		return fleet.Errorf(fleet.TooLarge, "configuration file %s: larger than %d bytes", name, maxFile)
	}
	entries, err := parseFile(b)
	if err != nil {
		return fleet.Errorf(fleet.Invalid, "configuration file %s: %w", name, err)
	}

	c.file = name
	c.Version = Version       // version is optional, so a snippet from the docs is a valid file
	first := map[string]int{} // key -> line
	for _, e := range entries {
		if line, twice := first[e.key]; twice {
			c.addProblem(e.line, "duplicate key %s, first set on line %d", e.key, line)
			continue
		}
		first[e.key] = e.line
		c.applyEntry(e)
	}
	if c.Version != Version && c.Version != invalidVersion {
		c.addProblem(first["version"], "unsupported version %d: this release reads version %d", c.Version, Version)
	}
	return nil
}

// applyEntry sets one value or records a problem.
func (c *Config) applyEntry(e entry) {
	if e.key == "version" {
		n, err := strconv.Atoi(e.value)
		if err != nil || n <= 0 || e.kind != "" {
			c.addProblem(e.line, "version is not a number: write \"version: %d\"", Version)
			n = invalidVersion
		}
		c.Version = n
		return
	}

	set := settingOf(e.key)
	switch {
	case set == nil && isGroup(e.key):
		c.addProblem(e.line, "%s is a section: indent its keys below it: %s", e.key, strings.Join(keysBelow(e.key), ", "))
	case set == nil:
		hint := "valid keys: " + strings.Join(keys(), ", ")
		if s := closestKey(e.key); s != "" {
			hint = "did you mean " + s + "?"
		}
		c.addProblem(e.line, "unknown key %.60q; %s", e.key, hint)
	case e.kind != "":
		c.addProblem(e.line, "%s is %s; expected %s", e.key, e.kind, set.allowed)
	default:
		*set.field(c) = e.value
		c.sources[e.key] = c.file
		c.lines[e.key] = e.line
	}
}

// addProblem records a problem at a line of the file.
func (c *Config) addProblem(line int, format string, args ...any) {
	c.problems = append(c.problems, problem{line, fmt.Sprintf("line %d: ", line) + fmt.Sprintf(format, args...)})
}

// problem is one validation error. line is 0 if the value is not from the file.
type problem struct {
	line int
	text string
}

// maxEntries limits the entries in a file, far above the number of valid keys.
const maxEntries = 1000

// parseFile flattens the file into entries; an empty file has none. It fails on invalid YAML,
// or if the top level is not a mapping.
func parseFile(b []byte) ([]entry, error) {
	text, err := savedtext.Transcode(b)
	if err != nil {
		return nil, err
	}

	// A comment in a legacy code page must not keep the agent from starting. So invalid bytes are
	// replaced for the parser, and are an error only in a value.
	replaced := !utf8.Valid(text)
	text = bytes.ToValidUTF8(text, []byte("\uFFFD"))

	root, err := datafile.Parse(text, datafile.Options{
		Format:  datafile.YAML,
		MaxSize: len(text), // merge has checked the size
		Repeats: true,      // merge reports duplicate keys, along with the other problems
		Frozen:  true,      // read YAML as release 0.2.0 did, so that an upgraded agent accepts its file
	})
	switch {
	case err != nil:
		return nil, err
	case root.Line == 0: // the file has no value at all
		return nil, nil
	case root.Kind != datafile.Map:
		return nil, datafile.ExplainSpace(text, root.Errorf(`expected "key: value"`))
	}

	entries := flatten("", root)
	if len(entries) > maxEntries {
		return nil, fmt.Errorf("line %d: more than %d values", entries[maxEntries].line, maxEntries)
	}
	for _, e := range entries {
		if replaced && strings.Contains(e.value, "\uFFFD") {
			return nil, savedtext.NotUTF8(e.line)
		}
	}
	return entries, nil
}

// flatten turns "log: {level: debug}" into the entry log.level. It descends only into the known
// sections at the top level.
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

// keys returns all valid keys.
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

// closestKey returns the valid key with the smallest edit distance, or "". It also compares keys
// without their section, so a mistyped "level" finds log.level.
func closestKey(typed string) string {
	best := ""
	distance := 3 // suggest only keys that are closer than this
	for _, k := range keys() {
		if normalize(k) == normalize(typed) {
			return k
		}
		_, last, _ := strings.Cut(k, ".")
		if last != "" && normalize(last) == normalize(typed) {
			return k
		}

		for _, word := range []string{k, last} {
			if d := fleet.Slips(normalize(word), normalize(typed)); word != "" && d < distance {
				best, distance = k, d
			}
		}
	}
	return best
}

// normalize removes case and separators, so that data_dir and dataDir match data-dir.
func normalize(s string) string {
	return strings.ToLower(strings.NewReplacer("-", "", "_", "", " ", "").Replace(s))
}

// EncodeChanges returns a file with the non-default values, or nil if there are none, so that
// a service can run with this process's configuration. It omits the host name, which applies
// only at enrollment.
func (c *Config) EncodeChanges() []byte {
	defaults := Default()
	var b strings.Builder
	group := ""
	for _, set := range settings {
		value := *set.field(c)
		if value == *set.field(defaults) || c.omits(set.key) {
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
	return []byte(fmt.Sprintf("# Written by fleet. \"fleet agent --help\" lists the settings.\nversion: %d\n", Version) + b.String())
}

// omits reports whether a setting is left out when c is saved or compared: the host name, and a
// socket path that only follows from the data directory.
func (c *Config) omits(key string) bool {
	derivedSocket := key == "socket" && c.sources["socket"] == fromDataDir
	return key == "name" || derivedSocket
}

// Difference is a setting that differs between two configurations.
type Difference struct {
	Key           string
	Mine, Other   string
	Source        string // source of Mine
	OtherDeclares bool   // the other configuration sets the key explicitly
}

// Differences returns the settings in which c and other differ, except for the host name.
func (c *Config) Differences(other *Config) []Difference {
	var all []Difference
	for _, set := range settings {
		mine, theirs := *set.field(c), *set.field(other)
		if mine == theirs || c.omits(set.key) {
			continue
		}
		_, declared := other.sources[set.key]
		all = append(all, Difference{
			Key:           set.key,
			Mine:          mine,
			Other:         theirs,
			Source:        c.Source(set.key),
			OtherDeclares: declared,
		})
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
		all = append(all, Value{
			Key:     set.key,
			Value:   *set.field(c),
			Source:  c.Source(set.key),
			Line:    line,
			Flag:    flag,
			Env:     set.env,
			Allowed: set.allowed,
		})
	}
	return all
}

// Settings returns the values that a running agent uses, by key. The name is left
// out because it only applies at enrollment.
func (c *Config) Settings() map[string]string {
	all := map[string]string{}
	for _, set := range settings {
		all[set.key] = *set.field(c)
	}
	delete(all, "name")
	return all
}
