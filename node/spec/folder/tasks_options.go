package folder

// An option of a maintenance window's task is shorthand for a parameter of the built-in document that
// the task runs: "Timeout: 5m" sets executionTimeout to 300. This file parses and applies options. A
// *value is a node of the parsed YAML or JSON. Reading continues after an error, so that all problems
// are reported together, and the parsers may return a partial result beside an error.

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/datafile"
)

// taskOption is a key of a task that sets a parameter of its built-in document.
type taskOption struct {
	parameter string
	requires  taskKinds
	read      func(key string, v *value) ([]string, error)

	// The option as it appears in the file.
	key   string
	value *value
}

// taskKinds names the kinds of task that accept an option, in the words of an error message.
type taskKinds string

const (
	forScript        taskKinds = "Script"
	forPatch         taskKinds = "Patch"
	forScriptOrPatch taskKinds = "Script or Patch"
)

func (k taskKinds) includes(t *fleet.WindowTask) bool {
	switch k {
	case forScript:
		return t.Script != ""
	case forPatch:
		return t.Patch != ""
	default:
		return t.Script != "" || t.Patch != ""
	}
}

// set stores the option in the task's parameters.
func (o taskOption) set(t *fleet.WindowTask) error {
	key, v := o.key, o.value
	if !o.requires.includes(t) {
		return v.Errorf("%s requires %s; a document takes its values under Parameters", key, o.requires)
	}
	if _, set := t.Parameters[o.parameter]; set {
		return v.Errorf("%s and the parameter %s set the same value: remove one", key, o.parameter)
	}
	if isEmpty(v) { // an empty Only would install everything
		return errEmptySelector(key, v)
	}

	if t.Parameters == nil {
		t.Parameters = map[string][]string{}
	}
	var err error
	t.Parameters[o.parameter], err = o.read(key, v)
	return err
}

// oneOf reads one of several words. A word can be followed by aliases: "NoReboot|never".
func oneOf(choices ...string) func(string, *value) (string, error) {
	return func(key string, v *value) (string, error) {
		var names []string
		for _, choice := range choices {
			words := strings.Split(choice, "|")
			if slices.ContainsFunc(words, func(word string) bool { return sameWord(word, textOf(v)) }) {
				return words[0], nil
			}
			names = append(names, words[0])
		}
		return "", v.Errorf("invalid %s %.40q: expected %s", key, textOf(v), strings.Join(names, " or "))
	}
}

func scriptOf(key string, v *value) (string, error) {
	lines, err := textsOf(key, v)
	return strings.Join(lines, "\n"), err
}

func rebootOf(key string, v *value) ([]string, error) {
	readChoice := oneOf("if-needed|RebootIfNeeded|true|yes", "never|NoReboot|false|no")
	when, err := readChoice(key, v)
	if when == "never" {
		return []string{"NoReboot"}, nil
	}
	return []string{"RebootIfNeeded"}, err
}

func secondsOf(key string, v *value) ([]string, error) {
	d, err := time.ParseDuration(textOf(v))
	if err != nil || d < 0 || d%time.Second != 0 {
		return nil, v.Errorf("invalid %s %.40q: expected a duration with a unit, such as 90s or 30m", key, textOf(v))
	}
	return []string{strconv.Itoa(int(d / time.Second))}, nil
}

func commaListOf(key string, v *value) ([]string, error) {
	texts, err := textsOf(key, v)
	return []string{strings.Join(texts, ",")}, err
}

// variablesOf reads a map of variables, or a list of NAME=VALUE.
func variablesOf(key string, v *value) (variables []string, err error) {
	if v.Kind != datafile.Map {
		return textsOf(key, v)
	}
	err = collectErrors(v.Pairs, func(p datafile.Pair) error {
		text, err := stringOf(fmt.Sprintf("variable %.140s", p.Key), p.Value)
		variables = append(variables, p.Key+"="+text)
		return err
	})
	return variables, err
}
