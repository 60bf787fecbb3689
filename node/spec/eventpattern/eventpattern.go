// Package eventpattern matches JSON values against EventBridge event patterns. Matching
// never backtracks, so no pattern takes exponential time.
//
// A pattern has the shape of the events that it matches, with a list of alternatives in place of
// each value. This one matches the events of SSM that have either status:
//
//	{"source": ["aws.ssm"], "detail": {"status": ["Failed", "TimedOut"]}}
//
// The key "detail.status" is short for that nesting. The key "$or" holds a list of patterns, of which
// one must match. If a field of the event is an array, it is enough that one element matches.
package eventpattern

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

// MaxSize limits a pattern, in bytes.
const MaxSize = 4096

// Pattern holds the conditions on one JSON object. All of them must be true.
type Pattern struct {
	leaves  map[string]*leaf    // fields with a list of alternatives, such as "source"
	objects map[string]*Pattern // fields with a nested pattern, such as "detail"
	choices [][]*Pattern        // one list for each $or
}

// leaf holds the alternatives for one field.
type leaf struct {
	tests  []test
	values []any // the alternatives without an operator
	absent bool  // one alternative is {"exists": false}
}

// Parse compiles a pattern. An error names the field that causes it.
func Parse(text []byte) (*Pattern, error) {
	if len(text) > MaxSize {
		return nil, fleet.Errorf(fleet.Invalid, "%d bytes exceed the limit of %d", len(text), MaxSize)
	}
	var root any
	if err := wire.StrictJSON(text, &root); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "invalid %v", err)
	}

	p := newPattern()
	if err := p.add("", root); err != nil {
		return nil, err
	}
	return p, nil
}

func newPattern() *Pattern {
	return &Pattern{leaves: map[string]*leaf{}, objects: map[string]*Pattern{}}
}

func errorAt(place, format string, args ...any) error {
	text := fmt.Sprintf(format, args...)
	if place != "" {
		text = fmt.Sprintf("at %.200q: %s", place, text)
	}
	return fleet.Errorf(fleet.Invalid, "%s", text)
}

// add adds the conditions of a pattern's object. place is its path in the pattern, for errors.
func (p *Pattern) add(place string, v any) error {
	object, _ := v.(map[string]any)
	if len(object) == 0 {
		return errorAt(place, `expected an object with at least one field, such as {"source": ["aws.ssm"]}`)
	}

	for _, key := range slices.Sorted(maps.Keys(object)) {
		here := key
		if place != "" {
			here = place + "." + key
		}
		if err := p.addField(here, key, object[key]); err != nil {
			return err
		}
	}
	return nil
}

func (p *Pattern) addField(place, key string, v any) error {
	if first, rest, dotted := strings.Cut(key, "."); dotted {
		return p.object(first).addField(place, rest, v)
	}
	if key == "$or" {
		return p.addChoice(place, v)
	}

	switch v := v.(type) {
	case map[string]any:
		return p.object(key).add(place, v)
	case []any:
		if p.leaves[key] != nil {
			return errorAt(place, "the field occurs twice")
		}
		l, err := parseLeaf(place, v)
		if err != nil {
			return err
		}
		p.leaves[key] = l
		return nil
	}
	return errorAt(place, "expected a list or an object; put a single value in brackets")
}

// object returns the nested pattern for a key, and creates it if necessary.
func (p *Pattern) object(key string) *Pattern {
	if p.objects[key] == nil {
		p.objects[key] = newPattern()
	}
	return p.objects[key]
}

func (p *Pattern) addChoice(place string, v any) error {
	list, _ := v.([]any)
	if len(list) < 2 {
		return errorAt(place, "expected a list of at least two patterns")
	}

	choice := make([]*Pattern, len(list))
	for i, item := range list {
		choice[i] = newPattern()
		if err := choice[i].add(fmt.Sprintf("%s[%d]", place, i), item); err != nil {
			return err
		}
	}
	p.choices = append(p.choices, choice)
	return nil
}

// Fields returns the fields that the pattern tests in the object at a path, sorted.
func (p *Pattern) Fields(path ...string) (fields []string) {
	if len(path) == 0 {
		fields = slices.AppendSeq(slices.Collect(maps.Keys(p.leaves)), maps.Keys(p.objects))
	} else if inner := p.objects[path[0]]; inner != nil {
		fields = inner.Fields(path[1:]...)
	}
	for _, alternative := range slices.Concat(p.choices...) {
		fields = append(fields, alternative.Fields(path...)...)
	}
	slices.Sort(fields)
	return slices.Compact(fields)
}

// Values returns what the pattern lists for the field at a path, without operators.
func (p *Pattern) Values(key string, rest ...string) (values []any) {
	if l := p.leaves[key]; l != nil && len(rest) == 0 {
		values = slices.Clone(l.values)
	} else if inner := p.objects[key]; inner != nil && len(rest) > 0 {
		values = inner.Values(rest[0], rest[1:]...)
	}
	for _, alternative := range slices.Concat(p.choices...) {
		values = append(values, alternative.Values(key, rest...)...)
	}
	return values
}

// Texts returns the strings among Values, sorted.
func (p *Pattern) Texts(key string, rest ...string) (texts []string) {
	for _, value := range p.Values(key, rest...) {
		if text, ok := value.(string); ok {
			texts = append(texts, text)
		}
	}
	slices.Sort(texts)
	return slices.Compact(texts)
}

// Matches reports whether an object, as encoding/json decodes it, matches the pattern.
func (p *Pattern) Matches(event map[string]any) bool {
	for key, l := range p.leaves {
		if !l.matches(valuesAt(event, key)) {
			return false
		}
	}
	for key, inner := range p.objects {
		if !slices.ContainsFunc(objectsAt(event, key), inner.Matches) {
			return false
		}
	}
	for _, choice := range p.choices {
		if !slices.ContainsFunc(choice, func(alternative *Pattern) bool { return alternative.Matches(event) }) {
			return false
		}
	}
	return true
}

// matches reports whether one of a field's values satisfies an alternative. As in EventBridge,
// alternatives apply only to scalars, so a field that holds only objects counts as absent.
func (l *leaf) matches(values []any) bool {
	present := false
	for _, v := range values {
		if _, isObject := v.(map[string]any); isObject {
			continue
		}
		present = true
		if anyOf(l.tests, v) {
			return true
		}
	}
	return l.absent && !present
}

// valuesAt returns the value of a field, or its elements if it is an array of any depth.
func valuesAt(object map[string]any, key string) []any {
	if v, ok := object[key]; ok {
		return flatten(nil, v)
	}
	return nil
}

func flatten(to []any, v any) []any {
	list, isList := v.([]any)
	if !isList {
		return append(to, v)
	}
	for _, item := range list {
		to = flatten(to, item)
	}
	return to
}

// objectsAt returns the objects in a field, or an empty one if there are none. As in a pattern,
// the key "a.b" counts as the key b of the object a.
func objectsAt(object map[string]any, key string) (objects []map[string]any) {
	for _, v := range valuesAt(object, key) {
		if inner, ok := v.(map[string]any); ok {
			objects = append(objects, inner)
		}
	}

	// A nested pattern with {"exists": false} can match even if the whole object is missing.
	if objects == nil {
		objects = append(objects, map[string]any{})
	}

	dotted := map[string]any{}
	for name, v := range object {
		if first, rest, ok := strings.Cut(name, "."); ok && first == key {
			dotted[rest] = v
		}
	}
	if len(dotted) == 0 {
		return objects
	}

	// The objects belong to the event, so change only copies.
	for i := range objects {
		objects[i] = maps.Clone(objects[i])
		maps.Copy(objects[i], dotted)
	}
	return objects
}
