package document

// This file adds suggestions to the warnings about unknown keys and actions. It recognizes typos,
// and the names that Ansible uses. For example, "dest" in a file step gets the advice "use the input
// path".

import (
	"maps"
	"slices"
	"strings"

	"fleet/node/spec/actions"
)

// ansibleInputs maps Ansible's keys to inputs. The first one that an action has is suggested.
var ansibleInputs = map[string][]string{
	"notify":        {"reload"},
	"src":           {"source"},
	"dest":          {"path"},
	"name":          {"path"},
	"pkg":           {"name"},
	"user":          {"name", "owner"},
	"password":      {"passwordHash"},
	"password_lock": {"locked"},
	"key":           {"authorizedKeys", "name"},
	"exclusive":     {"exclusiveKeys"},
	"proto":         {"protocol"},
	"from_ip":       {"source"},
	"content":       {"block", "line"},
	"delete":        {"purge"},
	"exclude":       {"keep"},
	"job":           {"command"},
	"minute":        {"schedule"},
	"hour":          {"schedule"},
	"special_time":  {"schedule"},
	"no_log":        {"diff"},
}

// ansibleKeywords has advice for Ansible's keys that have no equivalent input.
var ansibleKeywords = map[string]string{
	"notify":        "set reload or restart in the inputs of the step that changes the file",
	"when":          "use a precondition",
	"become":        "steps run as root by default",
	"loop":          "use the input forEach",
	"with_items":    "use the input forEach",
	"ignore_errors": "the next step runs by default",
	"check_mode":    "use the input check",
}

// ansibleModules maps Ansible's modules to actions.
var ansibleModules = map[string]string{
	"copy":        ActionFile,
	"template":    ActionFile,
	"lineinfile":  ActionLine,
	"blockinfile": ActionBlock,
	"synchronize": ActionTree,
	"apt":         ActionPackage,
	"dnf":         ActionPackage,
	"yum":         ActionPackage,
	"systemd":     ActionService,
	"ufw":         ActionPort,
	"firewalld":   ActionPort,
	"shell":       "aws:runShellScript",
	"command":     "aws:runShellScript",
}

// ansibleAdvice returns what to write instead of one of Ansible's keys, or "".
func (s *Step) ansibleAdvice(key string) string {
	if key == "src" && s.inputWord("state") == "link" {
		return "use the input target"
	}
	for _, name := range ansibleInputs[key] {
		if slices.Contains(actions.All[s.Action].Inputs, name) {
			return "use the input " + name
		}
	}
	return ansibleKeywords[key]
}

// suggestKeys adds advice to the reader's warnings about unknown keys beside a step's inputs.
func (s *Step) suggestKeys(problems []Problem) {
	inputs := slices.Concat(actions.All[s.Action].Inputs, controlKeys, []string{"timeoutSeconds"})
	if actions.All[s.Action].Resource {
		inputs = append(inputs, "check", inputForEach)
	}

	for i := range problems {
		key, inThisStep := strings.CutPrefix(problems[i].Where, s.spot.path+".")
		if !inThisStep || problems[i].Text != unknownKey {
			continue
		}

		switch {
		case slices.Contains(inputs, key):
			problems[i].Text += "; move it into inputs"
		case s.ansibleAdvice(key) != "":
			problems[i].Text += "; " + s.ansibleAdvice(key)
		}
	}
}

// actionAdvice returns the end of a message about an unknown action, or "".
func (s *Step) actionAdvice() string {
	if actions.Implemented(s.Action) {
		return ""
	}

	var known, resources []string
	for _, name := range slices.Sorted(maps.Keys(actions.All)) {
		if !actions.Implemented(name) {
			continue
		}
		known = append(known, name)
		if actions.All[name].Resource {
			resources = append(resources, name)
		}
	}

	// The author may have named an Ansible module, used the wrong prefix, or made a typo.
	prefix, word, _ := strings.Cut(s.Action, ":")
	guesses := []string{ansibleModules[word], closestMatch("fleet:"+word, known), closestMatch("aws:"+word, known)}
	for _, meant := range guesses {
		if actions.Implemented(meant) {
			return "; did you mean " + meant + "?"
		}
	}

	if prefix != "fleet" && prefix != "ansible" { // only a host knows its plugins
		return ""
	}
	return "; the resource actions are " + strings.Join(resources, ", ")
}
