package document

// This file parses a Command document and reads its top-level keys. The text is first decoded into a
// tree of maps and lists. A reader then builds the Document from that tree, and collects all problems
// instead of stopping at the first. A spot is the path and position of a value in the text.

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/actions"
)

// Problem is an error or warning about a document.
type Problem struct {
	Line, Column int    // 1-based; 0 if the position is unknown
	Where        string // such as "mainSteps[0].inputs.runCommand"; "" for the whole document
	Text         string // the message
	Warning      bool   // the document is still valid
	Advice       bool   // a warning about something that is often intended; --strict accepts it
}

// String formats the problem on one line: "12:5: parameters.Days: ...".
func (p Problem) String() string {
	text := p.Text
	if p.Where != "" {
		text = p.Where + ": " + text
	}
	if p.Line > 0 {
		text = fmt.Sprintf("%d:%d: %s", p.Line, p.Column, text)
	}
	return text
}

// maxShown is the maximum number of problems listed in an error.
const maxShown = 10

// Parse parses a document as JSON if it starts with a brace, and as YAML otherwise. An error
// has kind Invalid (TooLarge above MaxContent) and lists the errors that Read reports.
func Parse(content []byte) (*Document, error) {
	d, problems := read(content)
	if d != nil {
		return d, nil
	}

	kind, code := fleet.Invalid, codeContent
	if len(content) > MaxContent {
		kind, code = fleet.TooLarge, codeSize
	}

	var all []string
	for _, p := range problems {
		if p.Warning {
			continue
		}
		if p.Where == "schemaVersion" {
			code = codeVersion
		}
		all = append(all, p.String())
	}

	if n := len(all) - maxShown; n > 0 {
		all = append(all[:maxShown], fmt.Sprintf("and %d more", n))
	}
	return nil, fleet.CodeErrorf(kind, code, "document: %s", strings.Join(all, "; "))
}

// Read parses a document and returns all errors and warnings in line order. The document is
// nil if there are errors.
func Read(content []byte) (*Document, []Problem) {
	d, problems := read(content)
	if d != nil {
		for i := range d.Steps {
			d.Steps[i].suggestKeys(problems)
		}
		problems = slices.Concat(problems, d.lint(), d.lintCheck())
		sortProblems(problems)
	}
	return d, problems
}

func sortProblems(problems []Problem) {
	slices.SortStableFunc(problems, func(a, b Problem) int {
		return cmp.Or(cmp.Compare(a.Line, b.Line), cmp.Compare(a.Column, b.Column))
	})
}

// readTree calls parseTree after checking the size limit, and converts its error to a Problem.
func readTree(content []byte) (any, *place, []Problem) {
	if len(content) > MaxContent {
		return nil, nil, []Problem{{Text: fmt.Sprintf("too large: %d bytes, the limit is %d", len(content), MaxContent)}}
	}
	tree, at, err := parseTree(content)
	if err != nil {
		p := Problem{Text: err.Error()}
		var syntaxErr *syntaxError
		if errors.As(err, &syntaxErr) {
			p.Line, p.Column = syntaxErr.line, syntaxErr.column
		}
		return nil, nil, []Problem{p}
	}
	return tree, at, nil
}

func read(content []byte) (*Document, []Problem) {
	tree, at, problems := readTree(content)
	if problems != nil {
		return nil, problems
	}

	r := &reader{}
	d := r.document(spot{at: at}, tree)
	sortProblems(r.problems)
	if slices.ContainsFunc(r.problems, func(p Problem) bool { return !p.Warning }) {
		return nil, r.problems
	}
	return d, r.problems
}

var (
	parameterName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[a-zA-Z0-9]{1,128}$`) })
	actionName    = lazyregexp.New(`^[a-zA-Z]+:[a-zA-Z0-9]+$`)
)

// spot is the path and source position of a value in a document.
type spot struct {
	path string
	at   *place
}

func (s spot) key(name string) spot {
	inner := spot{strings.TrimPrefix(s.path+"."+clip(name), "."), s.at}
	if s.at != nil && s.at.keys[name] != nil {
		inner.at = s.at.keys[name]
	}
	return inner
}

func (s spot) item(i int) spot {
	inner := spot{fmt.Sprintf("%s[%d]", s.path, i), s.at}
	if s.at != nil && i < len(s.at.items) {
		inner.at = s.at.items[i]
	}
	return inner
}

// problem returns an error at this location.
func (s spot) problem(format string, args ...any) Problem {
	p := Problem{Where: s.path, Text: fmt.Sprintf(format, args...)}
	if s.at != nil {
		p.Line, p.Column = s.at.line, s.at.column
	}
	return p
}

// warning returns a warning at this location.
func (s spot) warning(format string, args ...any) Problem {
	p := s.problem(format, args...)
	p.Warning = true
	return p
}

// reader turns a tree (decoded JSON or YAML) into a Document. Its methods record problems and
// continue with a zero value where they can, so that the author sees all problems at once.
type reader struct{ problems []Problem }

func (r *reader) fail(s spot, format string, args ...any) {
	r.problems = append(r.problems, s.problem(format, args...))
}

func (r *reader) warn(s spot, format string, args ...any) {
	r.problems = append(r.problems, s.warning(format, args...))
}

// object returns v as a map, without the keys whose value is null.
func (r *reader) object(s spot, v any) map[string]any {
	m, ok := v.(map[string]any)
	if !ok {
		r.fail(s, "expected a map, got %s", kindOf(v))
		return nil
	}
	m = maps.Clone(m)
	maps.DeleteFunc(m, func(_ string, v any) bool { return v == nil })
	return m
}

const unknownKey = "unknown key, ignored"

// checkKeys checks m for unknown keys. A likely misspelling of a known key is an error. Other keys,
// including those in ignored (which SSM also ignores), produce a warning.
func (r *reader) checkKeys(s spot, m map[string]any, known, ignored []string) {
	for _, k := range slices.Sorted(maps.Keys(m)) {
		if slices.Contains(known, k) {
			continue
		}

		suggestion := ""
		if !slices.Contains(ignored, k) {
			suggestion = closestMatch(k, known)
		}
		switch {
		case suggestion == "":
			r.warn(s.key(k), unknownKey)
		case m[suggestion] != nil:
			r.fail(s.key(k), "unknown key %.64q, and %s is also set: remove one", k, suggestion)
		default:
			r.fail(s.key(k), "unknown key %.64q: did you mean %s?", k, suggestion)
		}
	}
}

// closestMatch returns the known word that word is probably a misspelling of, or "".
func closestMatch(word string, known []string) string {
	if len(word) > maxName {
		return ""
	}
	plain := func(s string) string {
		return strings.ToLower(strings.NewReplacer("_", "", "-", "", " ", "").Replace(s))
	}

	const maxEdits, lettersPerEdit = 2, 4
	best, bestEdits := "", maxEdits+1
	for _, candidate := range known {
		edits := fleet.Slips(plain(word), plain(candidate))
		allowed := len(candidate) / lettersPerEdit // a short word resembles too many others
		if edits <= allowed && edits < bestEdits {
			best, bestEdits = candidate, edits
		}
	}
	return best
}

// text returns the string at key, or "" if the key is absent.
func (r *reader) text(s spot, m map[string]any, key string) string {
	v, there := m[key]
	text, ok := scalarText(v)
	if there && !ok {
		r.fail(s.key(key), "expected a string, got %s", kindOf(v))
	}
	return text
}

// schemas lists the schema versions of Command documents. The 2.0.x versions are equivalent.
var schemas = []string{"1.2", "2.0", "2.0.1", "2.0.2", "2.0.3", "2.2"}

// otherSchemas lists the schema versions of other document types.
var otherSchemas = map[string]string{"0.3": "an Automation runbook", "1.0": "a Session document"}

func (r *reader) document(s spot, tree any) *Document {
	m := r.object(s, tree)
	if m == nil {
		return nil
	}

	d := &Document{SchemaVersion: schemaVersionText(m["schemaVersion"]), Parameters: map[string]Parameter{}}

	// The key that holds the steps depends on the schema. The other schemas' key only causes a warning.
	stepsKey, otherStepsKey := "mainSteps", "runtimeConfig"
	if d.SchemaVersion == "1.2" {
		stepsKey, otherStepsKey = "runtimeConfig", "mainSteps"
	}

	d.sources = readSources(m[sourcesKey])
	delete(m, sourcesKey) // so that checkKeys neither reports nor suggests this key
	known := []string{"schemaVersion", "description", "parameters", stepsKey, "idempotent"}
	r.checkKeys(s, m, known, []string{otherStepsKey})
	d.Description = r.text(s, m, "description")

	if !slices.Contains(schemas, d.SchemaVersion) {
		text := fmt.Sprintf("unknown version %.20q", d.SchemaVersion)
		if m["schemaVersion"] == nil {
			text = "missing"
		} else if kind := otherSchemas[d.SchemaVersion]; kind != "" {
			text = fmt.Sprintf("%s is %s, which hosts cannot run", d.SchemaVersion, kind)
		}
		r.fail(s.key("schemaVersion"), "%s: Command documents use \"1.2\", \"2.0\" or \"2.2\"", text)
		return nil // other schemas have different keys
	}

	if v, there := m["idempotent"]; there {
		b, ok := v.(bool)
		if !ok {
			r.fail(s.key("idempotent"), "expected true or false, got %s", kindOf(v))
		}
		d.Idempotent = b
	}

	if v, there := m["parameters"]; there {
		parameters := r.object(s.key("parameters"), v)
		if len(parameters) > MaxParameters {
			r.fail(s.key("parameters"), "too many parameters: %d, the limit is %d", len(parameters), MaxParameters)
			return nil
		}
		r.declareParameters(s.key("parameters"), d, parameters)
	}

	if d.SchemaVersion == "1.2" {
		r.readRuntimeConfig(s.key("runtimeConfig"), d, m["runtimeConfig"])
	} else {
		r.readSteps(s.key("mainSteps"), d, m["mainSteps"])
	}
	return d
}

// schemaVersionText returns the value of schemaVersion as text, or "" if it has the wrong type.
func schemaVersionText(v any) string {
	switch v := v.(type) {
	case string:
		return v
	case float64: // an unquoted YAML value is parsed as a number
		return strconv.FormatFloat(v, 'f', 1, 64)
	case spelledNumber:
		return strconv.FormatFloat(v.value, 'f', 1, 64)
	}
	return ""
}

func (r *reader) declareParameters(s spot, d *Document, parameters map[string]any) {
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		if !parameterName().MatchString(name) {
			r.fail(s.key(name), "a parameter name must be 1 to 128 letters and digits")
		}
		if IsCarried(name) {
			r.fail(s.key(name), "this name is reserved by fleet")
		}
		d.Parameters[name] = r.parameter(s.key(name), parameters[name])
	}
}

func (r *reader) readSteps(s spot, d *Document, v any) {
	steps, ok := v.([]any)
	if !ok || len(steps) == 0 || len(steps) > MaxSteps {
		r.fail(s, "expected a list of 1 to %d steps", MaxSteps)
		return
	}
	for i, v := range steps {
		r.add(s.item(i), d, r.step(s.item(i), v))
	}
}

// add appends a step and checks that its name is unique.
func (r *reader) add(s spot, d *Document, step Step) {
	for i := range d.Steps {
		if step.Name != "" && d.Steps[i].Name == step.Name {
			r.fail(s.key("name"), "duplicate step name %.64q", step.Name)
		}
	}
	step.spot = s
	step.Old = d.SchemaVersion != "2.2"
	d.Steps = append(d.Steps, step)
}

// Keys of a step. SSM's agent accepts ignoredKeys but does not use them; most belong to
// Automation runbooks.
var (
	stepKeys    = []string{"action", "name", "precondition", "inputs"}
	ignoredKeys = []string{
		"description", "maxAttempts", "onFailure", "onCancel", "isEnd", "isCritical", "nextStep", "outputs", "settings", "timeoutSeconds",
	}
)

func (r *reader) step(s spot, v any) Step {
	m := r.object(s, v)
	if m == nil {
		return Step{}
	}
	delete(m, "description") // allowed without a warning
	r.checkKeys(s, m, stepKeys, ignoredKeys)

	step := Step{Name: r.text(s, m, "name"), Action: r.text(s, m, "action"), Inputs: map[string]any{}}
	if step.Name == "" || len(step.Name) > maxName || strings.ContainsFunc(step.Name, unprintable) {
		r.fail(s.key("name"), "a step needs a name of 1 to %d characters", maxName)
	}
	if len(step.Action) > maxName || !actionName.MatchString(step.Action) {
		r.fail(s.key("action"), "expected an action such as aws:runShellScript")
	}

	if v, there := m["inputs"]; there {
		step.Inputs = r.normalizeInputs(s.key("inputs"), step.Action, r.object(s.key("inputs"), v))
	} else if actions.All[step.Action].Required != "" {
		r.fail(s, "missing inputs: %s requires %s", step.Action, actions.All[step.Action].Required)
	}
	if v, there := m["precondition"]; there {
		step.Precondition = r.precondition(s.key("precondition"), v)
	}
	return step
}

func unprintable(r rune) bool { return !strconv.IsPrint(r) }

// readRuntimeConfig reads schema 1.2's runtimeConfig, which maps each plugin to a list of properties.
// Each list element becomes a step, and a single element may be written without the list:
//
//	runtimeConfig:
//	  aws:runShellScript:
//	    properties:
//	      - id: first
//	        runCommand: [uptime]
func (r *reader) readRuntimeConfig(s spot, d *Document, v any) {
	plugins, ok := v.(map[string]any)
	if !ok || len(plugins) == 0 {
		r.fail(s, "expected a map with at least one plugin, such as aws:runShellScript")
		return
	}

	// Use source order. SSM leaves the order unspecified.
	names := slices.SortedFunc(maps.Keys(plugins), func(a, b string) int {
		x, y := s.key(a).at, s.key(b).at
		return cmp.Or(cmp.Compare(x.line, y.line), cmp.Compare(x.column, y.column), cmp.Compare(a, b))
	})

	for _, action := range names {
		if ok := r.readPlugin(s.key(action), d, action, plugins[action]); !ok {
			return
		}
	}
}

// readPlugin adds a step to d for each element of a plugin's properties. It returns false if the
// list is empty or would exceed MaxSteps.
func (r *reader) readPlugin(pluginAt spot, d *Document, action string, v any) (ok bool) {
	if len(action) > maxName || !actionName.MatchString(action) {
		r.fail(pluginAt, "expected a plugin name such as aws:runShellScript")
	}
	plugin := r.object(pluginAt, v)
	r.checkKeys(pluginAt, plugin, []string{"properties"}, ignoredKeys)

	listAt := pluginAt.key("properties")
	list, isList := plugin["properties"].([]any)
	if !isList {
		list = []any{plugin["properties"]}
	}
	if len(list) == 0 || len(d.Steps)+len(list) > MaxSteps {
		r.fail(listAt, "expected a list of 1 to %d items", MaxSteps)
		return false
	}

	nameByID := len(list) > 1
	for i, properties := range list {
		at := listAt
		if isList {
			at = listAt.item(i)
		}
		step := r.pluginStep(at, action, properties, nameByID)
		if slices.ContainsFunc(d.Steps, func(other Step) bool { return other.Name == step.Name }) {
			step.Name = fmt.Sprintf("%s-%d", action, len(d.Steps)) // IDs have no effect, and documents often repeat them
		}
		r.add(at, d, step)
	}
	return true
}

// pluginStep converts one element of a plugin's properties to a step. The step is named after
// its action, unless nameByID is set and the element has an ID.
func (r *reader) pluginStep(s spot, action string, properties any, nameByID bool) Step {
	step := Step{Name: action, Action: action}
	if isTemplate(properties) { // the whole value is a parameter reference
		step.Inputs = map[string]any{"properties": properties}
		return step
	}

	m := r.object(s, properties)
	if id, _ := m["id"].(string); nameByID && id != "" {
		step.Name = clip(id)
	}
	step.Inputs = r.normalizeInputs(s, action, m)
	return step
}

// normalizeInputs checks the inputs of a step. It modifies and returns m: it corrects the case of keys,
// and removes the inputs that are ignored.
func (r *reader) normalizeInputs(s spot, action string, m map[string]any) map[string]any {
	if known := actions.All[action]; known.Required != "" {
		all := slices.Concat(known.Inputs, controlKeys)
		normalizeKeys(s, m, all)

		delete(m, "id") // schema 1.2 names steps with this key, so it gets no warning
		r.checkKeys(s, m, all, []string{"maxAttempts"})
		maps.DeleteFunc(m, func(k string, _ any) bool { return !slices.Contains(all, k) })
		if _, there := m[known.Required]; !there {
			r.fail(s, "%s requires %s", action, known.Required)
		}
	}

	// Inputs without parameter references can be validated now.
	for _, key := range controlKeys {
		if v, there := m[key]; there && !isTemplate(v) {
			var scratch Step // only the error matters
			if err := scratch.setControlField(key, v); err != nil {
				r.fail(s.key(key), "%v", err)
			}
		}
	}
	if v, there := m["timeoutSeconds"]; there && !isTemplate(v) {
		if _, err := parseTimeout(v); err != nil {
			r.warn(s.key("timeoutSeconds"), "%v; using %d, as SSM does", err, DefaultTimeout/time.Second)
			delete(m, "timeoutSeconds")
		}
	}
	return m
}

// normalizeKeys renames the keys of m that differ from a known one only in case. SSM's agent
// matches input names case-insensitively, and AWS's own documents rely on that.
func normalizeKeys(s spot, m map[string]any, known []string) {
	for _, given := range slices.Sorted(maps.Keys(m)) {
		name := canonicalSpelling(known, given)
		if name == "" || name == given || m[name] != nil {
			continue
		}

		m[name] = m[given]
		delete(m, given)

		// Later problems are reported under the new name, which needs the source position too.
		if s.at != nil && s.at.keys[given] != nil {
			s.at.keys[name] = s.at.keys[given]
		}
	}
}

func (r *reader) precondition(s spot, v any) Precondition {
	p := Precondition{}
	m := r.object(s, v)
	for _, operator := range slices.Sorted(maps.Keys(m)) {
		s := s.key(operator)
		list, ok := m[operator].([]any)
		if !ok {
			r.fail(s, "expected a list, got %s", kindOf(m[operator]))
		}
		p[operator] = make([]Argument, 0, len(list))
		for i, a := range list {
			text, ok := scalarText(a)
			if !ok {
				r.fail(s.item(i), "an argument must be a string, got %s", kindOf(a))
			}
			p[operator] = append(p[operator], Argument{Initial: text, Resolved: text})
		}
	}
	return p
}
