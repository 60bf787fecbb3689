package document

// This file detects invalid inputs of resource actions before a command is sent.

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"fleet/node/spec/actions"
)

// checkResource checks the syntax of a resolved step's inputs. Hosts check the rest.
func (s *Step) checkResource() error {
	choices := actions.All[s.Action].Choices
	for _, name := range slices.Sorted(maps.Keys(choices)) {
		if word := s.inputWord(name); word != "" && !slices.Contains(choices[name], word) {
			return fmt.Errorf("input %s: invalid value %.40q: expected %s", name, word, strings.Join(choices[name], ", "))
		}
	}

	switch s.Action {
	case ActionService:
		return s.checkUnit("name")
	case ActionFile:
		_, err := ParseMode(s.inputLine("mode"))
		return cmp.Or(s.checkPath("path"), err, s.checkUnit("reload"), s.checkUnit("restart"))
	case ActionUser:
		// Only a host can decrypt a secret, and removing a user ignores the hash.
		if hash := s.inputLine("passwordHash"); !secretMark.MatchString(hash) && s.inputWord("state") != "absent" {
			if err := CheckPasswordHash(hash); err != nil {
				return err
			}
		}
		return cmp.Or(s.checkPath("home"), s.checkPath("shell"))
	case ActionPort:
		_, err := ParsePort(s.inputLine("port"), s.inputWord("protocol"), s.inputLine("source"))
		return err
	}
	return nil
}

// inputLine returns a single-valued input, which may be a one-element list, with surrounding
// white space trimmed.
func (s *Step) inputLine(name string) string {
	values, ok := s.Inputs[name].([]any)
	if !ok {
		values = []any{s.Inputs[name]}
	}

	var line strings.Builder
	for _, v := range values {
		text, _ := Spelled(v).(string)
		line.WriteString(text + " ")
	}
	return strings.TrimSpace(line.String())
}

func (s *Step) inputWord(name string) string { return strings.ToLower(s.inputLine(name)) }

func (s *Step) checkPath(name string) error {
	p := s.inputLine(name)
	if s.Action == ActionFile && IsWindowsPath(p) {
		return nil
	}
	if p != "" && (!path.IsAbs(p) || slices.Contains(strings.Split(p, "/"), "..")) {
		return fmt.Errorf(`input %s: invalid value %.200q: expected an absolute path without ".."`, name, p)
	}
	return nil
}

func (s *Step) checkUnit(name string) error {
	unit := s.inputLine(name)
	if IsDaemonName(unit) && !serviceName().MatchString(unit) { // a Windows or launchd name, such as MSSQL$EXPRESS
		return nil
	}
	if unit != "" {
		if _, err := ServiceUnit(unit); err != nil {
			return fmt.Errorf("input %s: %w", name, err)
		}
	}
	return nil
}
