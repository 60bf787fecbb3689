package document

// This file detects invalid inputs of resource actions before a command is sent. A resource action
// declares the desired state of something on a host, such as a file, a service or a user.

import (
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
		word := s.inputWord(name)
		allowed := choices[name]
		if word != "" && !slices.Contains(allowed, word) {
			return fmt.Errorf("input %s: invalid value %.40q: expected %s", name, word, strings.Join(allowed, ", "))
		}
	}

	switch s.Action {
	case ActionService:
		return s.checkUnit("name")
	case ActionFile:
		return s.checkFileResource()
	case ActionUser:
		return s.checkUserResource()
	case ActionPort:
		_, err := ParsePort(s.inputLine("port"), s.inputWord("protocol"), s.inputLine("source"))
		return err
	}
	return nil
}

func (s *Step) checkFileResource() error {
	if err := s.checkPath("path"); err != nil {
		return err
	}
	if _, err := ParseMode(s.inputLine("mode")); err != nil {
		return err
	}
	if err := s.checkUnit("reload"); err != nil {
		return err
	}
	return s.checkUnit("restart")
}

func (s *Step) checkUserResource() error {
	hash := s.inputLine("passwordHash")
	hashIsSecret := secretMark.MatchString(hash)    // only a host can decrypt it
	removesUser := s.inputWord("state") == "absent" // the hash is then ignored
	if !hashIsSecret && !removesUser {
		if err := CheckPasswordHash(hash); err != nil {
			return err
		}
	}

	if err := s.checkPath("home"); err != nil {
		return err
	}
	return s.checkPath("shell")
}

// inputLine returns an input as text without surrounding white space, or "" if it is missing.
// Numbers and booleans are spelled as in the document. A single value may be given as a one-element
// list; the elements of a longer list are joined with spaces.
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

// inputWord is inputLine in lowercase, for keywords such as "present".
func (s *Step) inputWord(name string) string { return strings.ToLower(s.inputLine(name)) }

// checkPath checks that the named input, if it is set, is an absolute path without "..".
// Only ActionFile also accepts Windows paths.
func (s *Step) checkPath(name string) error {
	p := s.inputLine(name)
	if p == "" {
		return nil
	}
	if s.Action == ActionFile && IsWindowsPath(p) {
		return nil
	}

	hasDotDot := slices.Contains(strings.Split(p, "/"), "..")
	if !path.IsAbs(p) || hasDotDot {
		return fmt.Errorf(`input %s: invalid value %.200q: expected an absolute path without ".."`, name, p)
	}
	return nil
}

// checkUnit checks that the named input, if it is set, is a valid name for a service.
func (s *Step) checkUnit(name string) error {
	unit := s.inputLine(name)
	if unit == "" {
		return nil
	}

	// The host's platform is not known here. A name that only Windows or launchd allows, such as
	// MSSQL$EXPRESS, is accepted as it is. All others must follow the rules for systemd units.
	hasSystemdSyntax := serviceName().MatchString(unit)
	if IsDaemonName(unit) && !hasSystemdSyntax {
		return nil
	}
	if _, err := ServiceUnit(unit); err != nil {
		return fmt.Errorf("input %s: %w", name, err)
	}
	return nil
}
