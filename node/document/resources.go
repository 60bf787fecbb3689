package document

import (
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/actions"
)

// Actions that bring one resource on a host to its desired state, and report the changes.
const (
	ActionPackage    = "fleet:package"
	ActionService    = "fleet:service"
	ActionFile       = "fleet:file"
	ActionLine       = "fleet:line"
	ActionBlock      = "fleet:block"
	ActionTree       = "fleet:tree"
	ActionUser       = "fleet:user"
	ActionPort       = "fleet:port"
	ActionCron       = "fleet:cron"
	ActionDomainJoin = "aws:domainJoin"
)

// lintResource warns of inputs that a host would reject.
func (s *Step) lintResource(inputs spot, warn func(s spot, format string, args ...any)) {
	action := actions.All[s.Action]
	if !action.Resource {
		return
	}

	known := append([]string{"check"}, action.Inputs...)
	slices.Sort(known)
	for _, name := range slices.Sorted(maps.Keys(s.Inputs)) {
		if slices.Contains(known, name) || slices.Contains(controlKeys, name) || name == "timeoutSeconds" {
			continue
		}

		advice := "its inputs are " + strings.Join(known, ", ")
		if meant := closestMatch(name, append(known, inputForEach)); meant != "" {
			advice = "did you mean " + meant + "?"
		}
		warn(inputs.key(name), "the step will fail: %s has no such input; %s", s.Action, advice)
	}
}

// takesSecret reports whether input is the one input of the action that may contain secrets,
// such as a file's content.
func (s *Step) takesSecret(input string) bool {
	return input != "" && input == actions.All[s.Action].Secret
}

// exactText resolves an input for which takesSecret is true. Unlike replace, it keeps the white
// space around a reference, which matters in a file.
func (r *resolver) exactText(v any) (any, error) {
	text, ok := v.(string)
	if !ok {
		return r.replace(v), nil
	}

	// A caller must be able both to leave a file's content alone and to make it empty. So with
	// content: "{{ Content }}" and an empty default, only an explicit "" means an empty file.
	if match := wholeReference.FindStringSubmatch(text); match != nil {
		name := match[1]
		_, given := r.given[name]
		if !given && r.doc.Parameters[name].Default == "" {
			return nil, nil //nolint:nilnil // the input is unset
		}
	}

	// expandStored is called only to reject forged secret placeholders. resolveText does the substitution.
	if _, err := expandStored([]string{text}, r.find); err != nil {
		return nil, err
	}
	return r.resolveText(text), nil
}

// expandStored replaces the references to stored parameters in texts, in one pass. It rejects
// plain values that imitate a secret placeholder: otherwise permission to write one parameter
// would be enough to substitute any secret for it.
func expandStored(texts []string, find Find) ([]string, error) {
	expanded := make([]string, len(texts))
	for i, text := range texts {
		r := resolver{values: map[string]any{}}
		if err := loadStored(text, r.values, find); err != nil {
			return nil, err
		}
		expanded[i] = r.resolveText(text)

		actualMarks := len(secretMark.FindAllString(expanded[i], -1))
		if actualMarks != expectedSecretMarks(text, r.values) {
			return nil, fleet.CodeErrorf(fleet.Invalid, codeParameters, "the value of a stored parameter cannot refer to a secret")
		}
	}
	return expanded, nil
}

// expectedSecretMarks returns how many secret placeholders text should have after its references
// are replaced with values: those that it has already, and one for each reference to a secret.
func expectedSecretMarks(text string, values map[string]any) int {
	count := len(secretMark.FindAllString(text, -1))
	for _, match := range reference.FindAllStringSubmatch(text, -1) {
		key := match[1] // such as "ssm-secure:/db/password"
		value, _ := values[key].(string)
		name, _ := cutStored(key)
		if isSecretMarkOf(value, name) {
			count++
		}
	}
	return count
}

// isSecretMarkOf reports whether value is exactly the placeholder of a secret, which is given as
// NAME or NAME:SELECTOR.
func isSecretMarkOf(value, secret string) bool {
	m := secretMark.FindStringSubmatch(value)
	if m == nil || m[0] != value {
		return false
	}
	name, _, _ := strings.Cut(secret, ":")
	return strings.TrimPrefix(m[1], "/") == strings.TrimPrefix(name, "/")
}

// Spelled returns a number or boolean as it is written in the document. Other values are
// returned unchanged.
func Spelled(v any) any {
	switch v.(type) {
	case bool, int64, float64, spelledNumber:
		return asText(v)
	}
	return v
}

// impliesCheck reports whether a resource step that omits the input check, which selects a dry
// run, takes it from the document's parameter Check.
func (r *resolver) impliesCheck(s *Step) bool {
	if s.hasLateCheckMode() {
		return false // left to ResolveOnHost
	}
	return s.hasCheckMode() && s.Inputs["check"] == nil && r.checkIsDryRun()
}

// checkIsDryRun reports whether the parameter Check is set, and implies the input check.
//
// Release 0.3.0 never implied it, so an older document may use the name Check for something else.
// The input is therefore implied only if no step uses Check, or if one shows that it means a dry run.
func (r *resolver) checkIsDryRun() bool {
	value, declared := r.values["Check"]
	if !declared {
		return false
	}
	if slices.Contains([]string{"", "false", "no"}, strings.ToLower(asText(value))) {
		return false
	}

	checkIsUsed := slices.ContainsFunc(r.doc.Steps, func(other Step) bool { return other.usesCheck() })
	return !checkIsUsed || slices.ContainsFunc(r.doc.Steps, showsCheckIsDryRun)
}

// showsCheckIsDryRun reports whether a step is evidence that its document uses Check for dry runs.
func showsCheckIsDryRun(s Step) bool {
	if checkReference.MatchString(asText(s.Inputs["check"])) {
		return true
	}
	if s.isRecent() {
		return true // the document was not written for release 0.3.0
	}

	// A script prints this prefix to report what it would change.
	return strings.Contains(asText(s.Inputs), fleet.WouldChangePrefix)
}

// attachSourceFiles adds the source files of s to out, its resolved copy. If they are
// templates, it also resolves the references in them, and adds the parameters that they can read.
func (r *resolver) attachSourceFiles(s, out *Step) (err error) {
	if !actions.All[s.Action].ChangesFiles() {
		return nil
	}
	out.Sources = r.doc.sourcesOf(s)

	template := r.replace(s.Inputs["template"])
	if !isTrue(asText(template)) {
		return nil
	}

	out.Parameters = map[string]any{}
	for name := range r.doc.Parameters {
		out.Parameters[name] = r.values[name]
	}

	for i, f := range out.Sources {
		if !f.IsText() {
			continue
		}
		out.Sources[i].Content, err = r.templateText(f.Content)
		if err != nil {
			return err
		}
	}
	return nil
}
