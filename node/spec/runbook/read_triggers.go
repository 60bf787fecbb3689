package runbook

import (
	"maps"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/spec/eventpattern"
	"fleet/node/spec/notification"
)

// Limits on the runs that a trigger starts per hour.
const (
	defaultPerHour = 10
	maxPerHour     = 100
)

func (r *reader) readTriggers(list document.Spot, v any) {
	items := r.list(list, v)
	if len(items) > MaxTriggers {
		r.Fail(list, "too many triggers: %d, the limit is %d", len(items), MaxTriggers)
		return
	}

	for i, item := range items {
		at := list.Item(i)
		m := r.Object(at, item)
		if m == nil {
			continue
		}
		r.rejectUnknownKeys(at, m, []string{"on", "pattern", "parameters", "perHour"})
		r.rb.Triggers = append(r.rb.Triggers, Trigger{
			Pattern:    r.triggerPattern(at, m),
			Parameters: r.triggerParameters(at.Key("parameters"), m["parameters"]),
			PerHour:    r.readPositiveInt(at, m, "perHour", defaultPerHour, maxPerHour),
		})
	}
}

func (r *reader) triggerPattern(at document.Spot, m map[string]any) string {
	if (m["on"] == nil) == (m["pattern"] == nil) {
		r.Fail(at, "a trigger needs either on or pattern")
		return ""
	}
	if m["on"] == nil {
		return r.checkPattern(at.Key("pattern"), toText(m["pattern"]))
	}

	at = at.Key("on")
	var patterns []string
	for _, name := range (Value{Data: m["on"]}).Texts() {
		i := slices.Index(notification.PresetNames(), name)
		if i < 0 {
			r.Fail(at, "unknown preset %.64q: %s", name, suggest(name, notification.PresetNames()))
			return ""
		}
		if pattern := notification.Presets[i].Pattern; !slices.Contains(patterns, pattern) {
			patterns = append(patterns, r.checkPattern(at, pattern))
		}
	}

	switch len(patterns) {
	case 0:
		r.Fail(at, "expected at least one preset")
		return ""
	case 1:
		return patterns[0]
	}
	return `{"$or": [` + strings.Join(patterns, ", ") + "]}"
}

func (r *reader) checkPattern(at document.Spot, text string) string {
	pattern, err := eventpattern.Parse([]byte(text))
	if err != nil {
		r.Fail(at, "%v", err)
		return text
	}
	for _, warning := range append(notification.Mistakes(pattern), TriggerWarning(pattern)) {
		if warning != "" {
			r.Warn(at, "%s", warning)
		}
	}
	return text
}

// triggerParameters reads the values that a trigger passes to the runbook. Each is either fixed,
// or a selector that takes it from the event.
func (r *reader) triggerParameters(at document.Spot, v any) map[string][]string {
	var m map[string]any
	if v != nil {
		if m = r.Object(at, v); m == nil {
			return nil
		}
	}

	given := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(m)) {
		if r.tooManyFailures() {
			return nil
		}
		p, declared := r.rb.Parameters[name]
		if !declared {
			r.Fail(at.Key(name), "unknown parameter: %s", suggest(name, declaredNames(r.rb.Parameters)))
			continue
		}

		given[name] = Value{Data: m[name]}.Texts()
		r.checkEventSelectors(at.Key(name), given[name])

		// A value from the event is not known yet, so only fixed values can be checked.
		isFixed := !slices.ContainsFunc(given[name], selectsFromEvent)
		if isFixed && slices.Contains(outputTypes, string(p.Type)) {
			if _, err := convert(p, Value{Data: m[name]}); err != nil {
				r.Fail(at.Key(name), "%v", err)
			}
		}
	}

	for _, name := range declaredNames(r.rb.Parameters) {
		if r.rb.Parameters[name].Default == nil && m[name] == nil {
			r.Fail(at, "the parameter %s has no default, so the trigger must set it", name)
		}
	}
	return given
}

// checkEventSelectors warns of each selector among values whose path looks mistaken.
func (r *reader) checkEventSelectors(at document.Spot, values []string) {
	for _, text := range values {
		if !selectsFromEvent(text) {
			continue
		}
		path := eventPath(r.normalizeSelector(at, text))
		if warning := notification.PathMistake(path); warning != "" {
			r.Warn(at, "%s", warning)
		}
	}
}

func selectsFromEvent(text string) bool { return strings.HasPrefix(text, "$.") }
