package document

// This file finds steps that a host would reject or misread. Only clients use it, so it can be
// stricter than Parse and Bind.

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/actions"
)

type warnFunc = func(s spot, format string, args ...any)

// identityInput returns the input that identifies the resource of a step, or "".
func (s *Step) identityInput() string {
	for _, name := range actions.All[s.Action].Inputs {
		if actions.All[s.Action].Resource && (name == "path" || name == "name" || name == "port") {
			return name
		}
	}
	return ""
}

// lintInputs checks the names and values of a resource's inputs. The step may be resolved.
func (s *Step) lintInputs(warn warnFunc) {
	action := actions.All[s.Action]
	inputs := s.spot.key("inputs")
	if !action.Resource {
		return
	}
	if s.Repeats() {
		s.lintItems(warn)
		return
	}
	if s.Action == ActionCron {
		s.lintCron(warn)
	}

	for _, name := range slices.Sorted(maps.Keys(s.Inputs)) {
		if slices.Contains(action.Inputs, name) || name == "check" {
			s.lintKnownInput(inputs, name, warn)
		} else {
			s.lintOtherInput(inputs, name, warn)
		}
	}

	if name := s.identityInput(); name != "" && (s.Inputs[name] == nil || s.Inputs[name] == "") {
		warn(inputs, "the step will fail: %s requires the input %s", s.Action, name)
	}
}

// lintKnownInput checks the value of one of the action's own inputs.
func (s *Step) lintKnownInput(inputs spot, name string, warn warnFunc) {
	if text := s.valueMistake(name); text != "" {
		warn(inputs.key(name), "the step will fail: %s", text)
	} else if name == "authorizedKeys" && spacedSources.MatchString(s.inputLine(name)) {
		warn(inputs.key(name), "sshd does not match an address after a space in from; remove the spaces")
	}
}

// lintOtherInput warns about an input that the action does not declare, unless every step accepts it.
func (s *Step) lintOtherInput(inputs spot, name string, warn warnFunc) {
	if advice := s.ansibleAdvice(name); advice != "" {
		warn(inputs.key(name), "the step will fail: %s has no such input; %s", s.Action, advice)
		return
	}

	// lintResource reports all unknown inputs of a step, so give it a step with only this one.
	alone := Step{Action: s.Action, Inputs: map[string]any{name: s.Inputs[name]}}
	alone.lintResource(inputs, warn)
}

// valueMistake returns why a host would reject the value of an input, or "". It skips values
// that depend on a parameter.
func (s *Step) valueMistake(name string) string {
	v := s.Inputs[name]
	_, isText := v.(string)
	_, isMap := v.(map[string]any)
	needsText := name == "content" || name == "line" || name == "block"
	wrongType := needsText && v != nil && !isText
	if wrongType || isMap {
		return fmt.Sprintf("expected text, got %s; put it in quotes", kindOf(v))
	}

	value := s.inputLine(name)
	ignored := (name == "passwordHash" || name == "validate") && s.inputWord("state") == "absent"
	if value == "" || isTemplate(value) || ignored {
		return ""
	}

	if text := s.commonMistake(name, value); text != "" {
		return text
	}
	if text := s.fileStateMistake(name); text != "" {
		return text
	}
	return s.bindMistake(name)
}

// commonMistake applies the rules for particular inputs to a value that is not empty.
func (s *Step) commonMistake(name, value string) string {
	switch name {
	case "validate":
		if !strings.Contains(value, "%s") {
			return "the command must contain %s, which is replaced by the path of the new content; to check all files in place, use verify"
		}

	case "template", "diff":
		if !slices.Contains(actions.Flag, strings.ToLower(value)) {
			return "expected true or false"
		}

	case "restart":
		if reload := s.inputLine("reload"); reload != "" && !isTemplate(reload) {
			return "set only one of reload and restart"
		}

	case "authorizedKeys":
		hasKey := strings.Contains(value, "AAAA") // every SSH public key starts with this in base64
		isComment := value[0] == '#'
		if !hasKey && !isComment {
			return "expected the text of a public key, not a file name"
		}
		if _, err := AuthorizedKeys(s.inputTexts(name)); err != nil {
			return strings.TrimPrefix(err.Error(), "input "+name+": ")
		}

	case "removeGroups":
		for _, group := range s.inputNames(name) {
			if slices.Contains(s.inputNames("groups"), group) {
				return fmt.Sprintf("the group %s is also in groups", clip(group))
			}
		}

	case "purge":
		if isTrue(value) && systemDirectory.MatchString(s.inputLine("path")) {
			return "fleet does not purge a system directory"
		}

	case "verify":
		if strings.HasSuffix(value, " %s") {
			return "only validate replaces %s; verify runs with the files in place"
		}

	case "keep":
		if _, err := KeepPatterns(s.inputTexts(name)); err != nil {
			return err.Error()
		}

	case "uid", "gid":
		if strings.Trim(value, "0123456789") != "" {
			return "expected a number"
		}
	}
	return ""
}

// fileStateMistake reports an input of fleet:file that conflicts with the input state.
func (s *Step) fileStateMistake(name string) string {
	state := s.inputWord("state")
	if s.Action != ActionFile || isTemplate(state) {
		return ""
	}

	targetWithoutLink := name == "target" && state != "link" && state != "absent"
	linkWithoutTarget := name == "state" && state == "link" && s.inputLine("target") == ""
	if targetWithoutLink || linkWithoutTarget {
		return "use state: link and target together"
	}

	modeOfLink := name == "mode" && state == "link"
	contentOfNonFile := name == "content" && (state == "link" || state == "directory")
	if modeOfLink || contentOfNonFile {
		return fmt.Sprintf("a %s has no %s; remove it", state, name)
	}
	return ""
}

// bindMistake applies the checks of Bind to a single input. Those take a whole step and return one
// error, so it passes them a step that has only this input.
func (s *Step) bindMistake(name string) string {
	// The inputs of a firewall port are checked only if the step has a port number, so supply one.
	const anyValidPort = "1"
	alone := Step{Action: s.Action, Inputs: map[string]any{"port": anyValidPort}}
	alone.Inputs[name] = s.Inputs[name]

	// All actions on paths share some inputs with fleet:file. Its rules apply to those, unless the
	// action has its own list of allowed values.
	shared := slices.Contains([]string{"path", "mode", "reload", "restart"}, name)
	hasOwnChoices := actions.All[s.Action].Choices[name] != nil
	if shared && !hasOwnChoices && s.identityInput() == "path" {
		alone.Action = ActionFile
	}
	if err := alone.checkResource(); err != nil {
		return strings.TrimPrefix(err.Error(), "input "+name+": ")
	}
	return ""
}

func (s *Step) inputTexts(name string) []string {
	texts, _ := Strings(s.Inputs[name]) // a host reports a value of another type
	return texts
}

// inputNames returns the names in a list, which commas or spaces can also separate.
func (s *Step) inputNames(name string) []string {
	return strings.Fields(strings.ReplaceAll(strings.Join(s.inputTexts(name), " "), ",", " "))
}

var (
	// spacedSources matches a key option such as from="10.0.0.1, 10.0.0.2".
	spacedSources = lazyregexp.New(`(?i)\bfrom="[^"]*\s`)

	// systemDirectory matches /etc and /usr/bin, but not /etc/nginx.
	systemDirectory = lazyregexp.New(`^(/usr)?/[^/{]+/?$`)

	ansibleVariable = lazyregexp.New(`\{\{\s*(ansible_\w+|inventory_hostname|item)\b`)

	// storeLookalike matches {{ssm:/name}}, and near misses such as {{resolve:ssm:/name}} and {{secret:name}}.
	storeLookalike = lazyregexp.New(`(?i)\{\{\s*(resolve:)?(ssm[\w-]*\s*[:/]|secret:|secure:)[^{}\n]*\}?\}?`)
)

// lintStoreReferences warns about text that was meant to refer to a parameter or secret, but does not.
func lintStoreReferences(at spot, text string, warn warnFunc) {
	for _, found := range storeLookalike.FindAllString(text, -1) {
		if !reference.MatchString(found) {
			warn(at, "%s is not a valid reference; write {{ssm:NAME}} or {{ssm-secure:NAME}}", clip(found))
		}
	}
}

// lintReferences warns about references in a resource's inputs that will not be replaced. The
// text of a file can contain another tool's templates, so there it reports only likely mistakes.
func (d *Document) lintReferences(s *Step, warn warnFunc) {
	for _, name := range slices.Sorted(maps.Keys(s.Inputs)) {
		at := s.spot.key("inputs").key(name)
		text := s.inputLine(name)
		lintStoreReferences(at, text, warn)
		if m := ansibleVariable.FindStringSubmatch(text); m != nil {
			warn(at, "the Ansible variable %s is not replaced; use a parameter, or template: true with fleet's variables", clip(m[1]))
			continue
		}

		for _, m := range reference.FindAllStringSubmatch(text, -1) {
			ref, parameter := m[0], m[1]
			_, declared := d.Parameters[parameter]
			_, stored := cutStored(parameter)
			if declared || stored {
				continue
			}

			// The one input that may hold secrets is arbitrary text, such as a file's content.
			freeText := name == actions.All[s.Action].Secret
			meant := d.parameterAdvice(parameter)
			likelyTypo := meant != "" && !isTrue(s.inputLine("template"))
			if !freeText || likelyTypo {
				warn(at, undeclared, clip(ref), meant)
			}
		}
	}
}

const undeclared = "%s is not a declared parameter and is left unchanged%s"

func (d *Document) parameterAdvice(name string) string {
	if meant := closestMatch(name, slices.Sorted(maps.Keys(d.Parameters))); meant != "" {
		return "; did you mean " + meant + "?"
	}
	return ""
}
