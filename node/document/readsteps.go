package document

// This file reads the steps of a Command document from decoded JSON or YAML. Schema 2.x lists them in
// mainSteps, and schema 1.2 in runtimeConfig. A spot is the path and position of a value. r.fail only
// records a problem, and reading continues, so that the author sees all problems at once.

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/spec/actions"
)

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
