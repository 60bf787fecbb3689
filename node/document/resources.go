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
		if meant := closestMatch(name, known); meant != "" {
			advice = "did you mean " + meant + "?"
		}
		warn(inputs.key(name), "the step will fail: %s has no such input; %s", s.Action, advice)
	}
}

func (s *Step) takesSecret(input string) bool {
	return input != "" && input == actions.All[s.Action].Secret
}

// exactText resolves a secret input. Unlike replace, it keeps the white space around a
// reference. An omitted parameter with an empty default gives nil, so that a file's content
// can be either unset or empty.
func (r *resolver) exactText(v any) (any, error) {
	text, ok := v.(string)
	if !ok {
		return r.replace(v), nil
	}

	if m := wholeReference.FindStringSubmatch(text); m != nil {
		if _, given := r.given[m[1]]; !given && r.doc.Parameters[m[1]].Default == "" {
			return nil, nil //nolint:nilnil // the input is unset
		}
	}

	// Only the check for imitated secrets is needed here.
	if _, err := expandStored([]string{text}, r.find); err != nil {
		return nil, err
	}
	return r.text(text), nil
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
		expanded[i] = r.text(text)

		// Count the legitimate placeholders: those in the text, and one for each reference to a secret.
		marks := len(secretMark.FindAllString(text, -1))
		for _, ref := range reference.FindAllStringSubmatch(text, -1) {
			value, _ := r.values[ref[1]].(string)
			asked, _ := cutStored(ref[1])
			if isSecretMarkOf(value, asked) {
				marks++
			}
		}
		if marks != len(secretMark.FindAllString(expanded[i], -1)) {
			return nil, fleet.CodeErrorf(fleet.Invalid, codeParameters, "the value of a stored parameter cannot refer to a secret")
		}
	}
	return expanded, nil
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

// impliesCheck reports whether a resource step without the input check follows the parameter
// Check. It does unless that is false, or the document could have used it for another purpose in
// release 0.3.0.
func (r *resolver) impliesCheck(s *Step) bool {
	value, declared := r.values["Check"]
	if !declared || s.Inputs["check"] != nil || !s.hasCheckMode() {
		return false
	}
	if slices.Contains([]string{"", "false", "no"}, strings.ToLower(asText(value))) {
		return false
	}
	if !slices.ContainsFunc(r.doc.Steps, func(other Step) bool { return other.usesCheck() }) {
		return true
	}

	// A step uses Check. Look for evidence that it means check mode.
	return slices.ContainsFunc(r.doc.Steps, func(other Step) bool {
		if checkReference.MatchString(asText(other.Inputs["check"])) || other.isRecent() {
			return true
		}
		return strings.Contains(asText(other.Inputs), fleet.WouldChangePrefix)
	})
}

// fileStep sets the Sources and Parameters of a resolved step.
func (r *resolver) fileStep(s, out *Step) (err error) {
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
