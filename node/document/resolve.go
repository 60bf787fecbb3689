package document

// This file replaces references with values. {{ Name }} refers to a parameter of the document, and
// {{ssm:/path}} to a stored parameter, which is one in the fleet's parameter store.
//
// A string that is a single reference takes the value with its type, so "{{ Ports }}" can become a
// list. Elsewhere, the value is inserted as text. That could inject commands into a script, or keys
// into JSON text, so those inputs have their own rules: see resolvescript.go, commands.go and maptext.go.

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/actions"
)

// EnvPrefix is the prefix of the environment variable that holds a parameter.
const EnvPrefix = "SSM_"

// maxEnvValue keeps a single variable below the size limit of exec.
const maxEnvValue = 96 << 10

// referred matches the name of a document parameter or a stored parameter.
const referred = `[a-zA-Z0-9]+|ssm(?:-secure)?:[a-zA-Z0-9_./:-]+`

// cutStored returns the stored parameter that ssm:NAME or ssm-secure:NAME refers to.
func cutStored(referred string) (name string, ok bool) {
	_, name, ok = strings.Cut(referred, ":")
	return name, ok
}

var (
	reference      = regexp.MustCompile(`\{\{\s*(` + referred + `)\s*\}\}`)
	wholeReference = lazyregexp.New(`^\s*\{\{\s*(` + referred + `)\s*\}\}\s*$`)
	storeReference = lazyregexp.New(`\{\{\s*(?:ssm|ssm-secure):[^{}]*(?:\}\})?`)
)

// isScript reports whether an input is the step's script.
func (s *Step) isScript(input string) bool {
	return actions.All[s.Action].ShellInputs[input] == actions.Script
}

// scriptShell returns the shell that interprets the step's script.
func (s *Step) scriptShell() shell {
	if actions.All[s.Action].Shell == actions.PowerShell {
		return powerShell
	}
	return bourne
}

// isTemplate reports whether a value refers to a parameter.
func isTemplate(v any) bool {
	s, ok := v.(string)
	return ok && reference.MatchString(s)
}

// Resolve validates the caller's parameters (each a list of strings, as in SSM). It returns
// the steps with all references replaced, and the sorted environment variables ("NAME=value")
// that their scripts read. Stored parameters come from find. Errors have kind Invalid and an
// SSM code, and never include a value.
//
// Voters of all releases must get the same result, so Resolve pastes values into commands such as
// the input validate. To run the steps, use ResolveCommand.
func Resolve(d *Document, parameters map[string][]string, find Find) ([]Step, []string, error) {
	return voterResolver(d, parameters, find).resolve()
}

func voterResolver(d *Document, parameters map[string][]string, find Find) *resolver {
	return &resolver{doc: d, given: parameters, find: find, env: map[string]string{}}
}

func hostResolver(d *Document, parameters map[string][]string, find Find) *resolver {
	r := voterResolver(d, parameters, find)
	r.quotes = true
	return r
}

// runResolver also has the rules that must not affect what voters compute with hostResolver.
func runResolver(d *Document, parameters map[string][]string, find Find) *resolver {
	r := hostResolver(d, parameters, find)
	r.endings = &lineEndings{}
	return r
}

func (r *resolver) resolve() (_ []Step, _ []string, err error) {
	d := r.doc
	r.values, err = d.resolveValues(r.given, r.find)
	if err != nil {
		return nil, nil, err
	}

	for name, p := range d.Parameters {
		if p.Type == String && p.Interpolation != AsText {
			r.export(name)
		}
	}

	steps := make([]Step, 0, len(d.Steps))
	for _, s := range d.Steps {
		resolved, err := r.resolveStep(s)
		if err != nil {
			return nil, nil, err
		}
		steps = append(steps, resolved)
	}

	env := make([]string, 0, len(r.env))
	for _, name := range slices.Sorted(maps.Keys(r.env)) {
		if len(r.env[name]) > maxEnvValue {
			return nil, nil, fleet.CodeErrorf(fleet.Invalid, codeParameters, "parameter %s is %d bytes; the limit for an environment variable is %d",
				strings.TrimPrefix(name, EnvPrefix), len(r.env[name]), maxEnvValue)
		}
		env = append(env, name+"="+r.env[name])
	}
	return steps, env, nil
}

// A resolver substitutes one set of parameter values into the steps of a document.
type resolver struct {
	doc    *Document
	values map[string]any // by name as referenced, including stored parameters
	given  map[string][]string
	find   Find
	env    map[string]string

	escapeJSON bool // set while substituting into the text of a JSON object

	quotes bool          // also keep those values from running as code that release 0.5.0 would run
	quoted []QuotedValue // those values

	endings *lineEndings // nil leaves the line endings of scripts unchanged

	findErr  error    // first lookup error in resolver.storedListElements
	warnings []string // about the current step
}

func (r *resolver) export(parameter string) {
	r.env[envVariableName(parameter)] = asText(r.values[parameter])
}

var noLetter = lazyregexp.New(`[^a-zA-Z0-9]`)

// envVariableName returns the name of a parameter's environment variable. Punctuation in a stored
// parameter's name is hex-escaped, so that names cannot collide.
func envVariableName(parameter string) string {
	return EnvPrefix + noLetter.ReplaceAllStringFunc(parameter, func(sign string) string { return fmt.Sprintf("_%x", sign) })
}

func (r *resolver) resolveStep(s Step) (Step, error) {
	out := Step{Name: s.Name, Action: s.Action, Inputs: make(map[string]any, len(s.Inputs)), Old: s.Old, spot: s.spot}
	if err := r.attachSourceFiles(&s, &out); err != nil {
		return out, fmt.Errorf("step %s: %w", s.Name, err)
	}

	for _, key := range slices.Sorted(maps.Keys(s.Inputs)) {
		v, err := r.resolveInput(&s, &out, key)
		if err != nil {
			return out, err
		}

		if slices.Contains(controlKeys, key) {
			if err := out.setControlField(key, v); err != nil {
				return out, fleet.CodeErrorf(fleet.Invalid, codeParameters, "step %s: %s: %v", s.Name, key, err)
			}
			continue
		}
		out.Inputs[key] = v
	}

	// Move what insertVariables has collected to this step, so that the next one starts empty.
	out.warnings = r.warnings
	r.warnings = nil

	if s.Repeats() {
		out.itemTexts = s.splitItemTexts(r.resolveText)
	}
	if r.impliesCheck(&s) {
		out.Inputs["check"] = r.values["Check"]
	}

	if s.Precondition != nil {
		out.Precondition = r.precondition(s.Precondition)
	}
	return out, nil
}

// resolveInput returns an input of s with its references substituted. out is the resolved step
// that is being built.
func (r *resolver) resolveInput(s, out *Step, key string) (any, error) {
	v := s.Inputs[key]
	if err := loadStored(v, r.values, r.find); err != nil {
		return nil, fmt.Errorf("step %s: %w", s.Name, err)
	}

	rendersTemplate := out.Parameters != nil // see attachSourceFiles
	var err error
	switch {
	case s.isScript(key):
		v, err = r.resolveScript(s, v, s.scriptShell())
	case r.quotes && s.isCommand(key):
		v, err = r.resolveCommand(s, key, v)
	case r.quotes && key == inputForEach && !s.itemsAreData():
		v, err = r.resolveItems(s, v)
	case s.takesSecret(key) && rendersTemplate && isTemplate(v):
		v, err = r.templateText(asText(v))
	case s.takesSecret(key):
		v, err = r.exactText(v)
	case s.takesMap(key):
		v, err = r.mapValue(out, key, v)
	default:
		v = r.replace(v)
	}
	if err != nil {
		return nil, err
	}
	if r.findErr != nil {
		return nil, r.findErr
	}
	return v, refuseSecret(s, key, v)
}

// precondition returns a copy of p with the references in its arguments substituted.
func (r *resolver) precondition(p Precondition) Precondition {
	out := Precondition{}
	for operator, arguments := range p {
		resolved := make([]Argument, 0, len(arguments))
		for _, a := range arguments {
			resolved = append(resolved, Argument{Initial: a.Initial, Resolved: r.resolveText(a.Initial)})
		}
		out[operator] = resolved
	}
	return out
}

// storeReferences returns the stored parameter references in an unresolved value.
func storeReferences(v any) (all []string) {
	switch v := v.(type) {
	case string:
		return storeReference.FindAllString(v, -1)
	case []any:
		for _, e := range v {
			all = append(all, storeReferences(e)...)
		}
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(v)) {
			all = append(all, storeReferences(v[key])...)
		}
	}
	return all
}

// isStoredReference reports whether text is exactly one reference to a stored parameter.
func isStoredReference(text string) bool {
	return wholeReference.MatchString(text) && storeReference.MatchString(text)
}

// storedName returns the name in a stored parameter reference, including its ssm: or
// ssm-secure: prefix.
func storedName(ref string) (string, error) {
	m := wholeReference.FindStringSubmatch(ref)
	if m == nil {
		return "", fleet.CodeErrorf(fleet.Invalid, codeContent,
			"invalid parameter reference %s: expected {{ssm:/path}}, {{ssm:/path:3}} or {{ssm:/path:label}}", clip(ref))
	}
	return m[1], nil
}

// loadStored adds the stored parameters that v references to values.
func loadStored(v any, values map[string]any, find Find) error {
	for _, ref := range storeReferences(v) {
		name, err := storedName(ref)
		if err != nil {
			return err
		}
		if _, found := values[name]; found {
			continue
		}
		parameter, _ := cutStored(name)
		value, err := find(Stored, parameter)
		if err != nil {
			return err
		}
		values[name] = string(value)
	}
	return nil
}

// storedListElements returns the elements of a stored StringList, if v is exactly one reference to it.
//
// A stored list is text such as "a,b", and only its type tells it from a string. A command that
// looks up the type (StoredTypes) cannot run on older hosts, so the lookup is skipped if a list and
// a string would give the same result. A failed lookup is recorded in r.findErr.
func (r *resolver) storedListElements(v any, inScript bool) (elements []any, ok bool) {
	text, _ := v.(string)
	m := wholeReference.FindStringSubmatch(text)
	if m == nil {
		return nil, false
	}

	name, stored := cutStored(m[1])
	value, _ := r.values[m[1]].(string)
	typeMatters := strings.Contains(value, ",") || (inScript && !isWords(value))
	if !stored || !typeMatters {
		return nil, false
	}

	kind, err := r.find(StoredTypes, name)
	r.findErr = cmp.Or(r.findErr, err)
	if string(kind) != string(StringList) {
		return nil, false
	}

	for element := range strings.SplitSeq(value, ",") {
		elements = append(elements, element)
	}
	return elements, true
}

// replace returns v with its references substituted in a single pass.
func (r *resolver) replace(v any) any {
	switch v := v.(type) {
	case string:
		if m := wholeReference.FindStringSubmatch(v); m != nil {
			if value, ok := r.values[m[1]]; ok {
				return value
			}
		}
		return r.resolveText(v)
	case []any:
		const inScript = false
		out := make([]any, 0, len(v))
		for _, e := range v {
			if elements, ok := r.storedListElements(e, inScript); ok {
				out = append(out, elements...)
			} else {
				out = append(out, r.replace(e))
			}
		}
		return out
	case map[string]any:
		out := make(map[string]any, len(v))
		for k, e := range v {
			out[k] = r.replace(e)
		}
		return out
	}
	return v
}

// resolveText returns s with its references substituted. References to undeclared names are kept,
// because other tools use the same template syntax.
func (r *resolver) resolveText(s string) string {
	if r.escapeJSON && reference.MatchString(s) {
		t := r.template(s, nil)
		return t.fill(t.text)
	}
	return reference.ReplaceAllStringFunc(s, func(ref string) string {
		if value, ok := r.values[reference.FindStringSubmatch(ref)[1]]; ok {
			return asText(value)
		}
		return ref
	})
}
