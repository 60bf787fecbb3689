package converge

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/actions"
)

// Host is the host that a step changes.
type Host struct {
	File    func(name string) string // returns a path in the data directory
	Address func() string            // of fleet's port; "" outside a fleet
	Path    []string                 // where programs are looked up
}

// Step is a task that runs an Action.
type Step struct {
	*runcmd.Task

	Host    Host
	Subject string // set by the action, such as "service nginx"

	// Actions only read these.
	Check       bool     // only report differences
	Verifying   bool     // this is the last pass, which changes nothing
	Differences []string // found in this pass
	Reported    []string // the lines that Change has printed

	remarks []string // those that Remark has printed
}

// Remark is like Task.Remark, but adds the subject, and prints a text only in the first pass that has it.
func (s *Step) Remark(format string, args ...any) {
	if text := s.Subject + ": " + fmt.Sprintf(format, args...); !slices.Contains(s.remarks, text) {
		s.remarks = append(s.remarks, text)
		s.Task.Remark(text)
	}
}

// Change calls do to make one change, except in check mode. The description in what must not
// contain secrets.
func (s *Step) Change(what string, do func() error) error {
	s.Differences = append(s.Differences, what)
	prefix := fleet.ChangedPrefix
	switch {
	case s.Verifying:
		return nil
	case s.Check:
		prefix = fleet.WouldChangePrefix
	default:
		if err := do(); err != nil {
			return fmt.Errorf("%s: %w", s.Subject, err)
		}
	}

	// A later pass can repeat a change, which is reported only once.
	if line := prefix + s.Subject + ": " + what; !slices.Contains(s.Reported, line) {
		s.Reported = append(s.Reported, line)
		fmt.Fprintln(s.Stdout, line)
	}
	return nil
}

// CheckInputs rejects inputs other than the action's and the common ones.
func (s *Step) CheckInputs() error {
	names := actions.All[s.Step.Action].Inputs
	for _, name := range slices.Sorted(maps.Keys(s.Step.Inputs)) {
		if !slices.Contains(names, name) && name != "check" && name != "timeoutSeconds" {
			return fmt.Errorf("%s has no input %.64q; its inputs are %s and check", s.Step.Action, name, strings.Join(names, ", "))
		}
	}
	return nil
}

// Texts returns an input that is a list or one value. Absent and "" give nil.
func (s *Step) Texts(name string) ([]string, error) {
	v := s.Step.Inputs[name]
	switch list := v.(type) {
	case nil:
		return nil, nil
	case []any:
		spelled := make([]any, len(list))
		for i, item := range list {
			spelled[i] = document.Spelled(item)
		}
		v = spelled
	default:
		v = document.Spelled(v)
	}

	texts, ok := document.Strings(v)
	if !ok {
		return nil, fmt.Errorf("input %s: expected a string or a list of strings", name)
	}
	return slices.DeleteFunc(slices.Clone(texts), func(text string) bool { return text == "" }), nil
}

// Text returns an input that is one value; "" if it is absent.
func (s *Step) Text(name string) (string, error) {
	texts, err := s.Texts(name)
	if err != nil {
		return "", err
	}
	if len(texts) > 1 {
		return "", fmt.Errorf("input %s: expected one value", name)
	}
	return strings.Join(texts, ""), nil
}

// Choice returns an input that has Choices in the action's descriptor.
func (s *Step) Choice(name, absent string) (string, error) {
	return s.oneOf(name, absent, actions.All[s.Step.Action].Choices[name])
}

func (s *Step) oneOf(name, absent string, words []string) (string, error) {
	text, err := s.Text(name)
	if err != nil {
		return absent, err
	}

	text = strings.ToLower(strings.TrimSpace(text))
	if text == "" {
		return absent, nil
	}
	if !slices.Contains(words, text) {
		return "", fmt.Errorf("input %s: invalid value %.40q: expected %s", name, text, strings.Join(words, ", "))
	}
	return text, nil
}

// Flag returns an input that is true or false.
func (s *Step) Flag(name string, absent bool) (bool, error) {
	word, err := s.oneOf(name, "", actions.Flag)
	if err != nil {
		return absent, err
	}
	if word == "" {
		return absent, nil
	}
	return word == "true" || word == "yes", nil
}
