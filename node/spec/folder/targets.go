package folder

// This file reads and writes targets, which select the hosts of a window, a task or an association.
// These three forms select the same hosts:
//
//	Labels: role=web                              the keys of a single target, inline
//	Targets: [{Labels: role=web}]                 a list of targets
//	Targets: [{Key: "tag:role", Values: [web]}]   SSM's conditions
//
// A fieldTable pairs each key of a map, written as "Name|Alias", with a keyReader, which receives the
// key's first name and its value. parseInto(&field, parse) makes a keyReader that sets one field, and
// bindReader(t, read) makes one that calls read(t, key, value).
//
// Reading continues after an error, so that all problems of a file are reported together. That is
// why the functions here return or store a partial result beside an error.

import (
	"slices"
	"strings"

	"fleet/node/fleet"
)

// selectorFields returns the keys that select a target's hosts.
func selectorFields(t *fleet.WindowTarget) fieldTable {
	fields := fieldTable{
		{"Labels|Label", bindReader(t, readLabels)},
		{"Nodes|Node|Hosts", bindReader(t, readHostList)},
		{"All", parseInto(&t.All, boolOf)},
		{"Without", bindReader(t, readLabels)},
		{"Exclude", bindReader(t, readHostList)},
		{"InstanceIds", bindReader(t, readHostList)},
		{"ExcludeIds", bindReader(t, readHostList)},
	}
	return fields.wrap(rejectEmpty)
}

// readHostList reads the hosts that a target includes or excludes, by name or by ID.
func readHostList(t *fleet.WindowTarget, key string, v *value) (err error) {
	switch key {
	case "Nodes":
		if len(t.Nodes) > 0 {
			return v.Errorf("the target names hosts twice: list them in one place")
		}
		t.Nodes, err = textsOf(key, v)
	case "Exclude":
		t.Exclude, err = textsOf(key, v)
	case "InstanceIds":
		t.InstanceIds, err = nodeIDsOf(key, v)
	case "ExcludeIds":
		t.ExcludeIds, err = nodeIDsOf(key, v)
	}

	// Names take precedence over IDs, in whichever order the file has their keys.
	forgetIDs(t)
	return err
}

// targetFields returns the keys that select the hosts of a window or task: Targets, and the keys of
// an inline target. If a file has none of them, *targets is left unchanged.
func targetFields(targets *[]fleet.WindowTarget) fieldTable {
	r := &targetsReader{targets: targets, inline: make([]fleet.WindowTarget, 1)}
	fields := fieldTable{{"Targets|Target", rejectEmpty(parseInto(targets, targetsOf))}}
	fields = append(fields, selectorFields(&r.inline[0])...)
	return fields.wrap(r.useOneForm)
}

// targetsReader tracks whether a window or task has a list of targets or an inline target.
type targetsReader struct {
	targets  *[]fleet.WindowTarget // receives the result
	inline   []fleet.WindowTarget  // a single target, which keys such as Labels fill
	firstKey string                // empty until a key has been read
}

// useOneForm wraps the reader of a key, so that the first key selects the form, and a later key of
// the other form is an error.
func (r *targetsReader) useOneForm(read keyReader) keyReader {
	return func(key string, v *value) error {
		if r.firstKey == "" {
			r.firstKey = key
			*r.targets = r.inline // if the key is Targets, read replaces this with the list
			return read(key, v)
		}

		if key == "Targets" || r.firstKey == "Targets" {
			return v.Errorf("%s cannot be used with %s: put all conditions under Targets", key, r.firstKey)
		}
		return read(key, v)
	}
}

// targetsOf parses a list of targets. Conditions in SSM's Key/Values form are ANDed, so they
// are merged into one target.
func targetsOf(_ string, v *value) (targets []fleet.WindowTarget, err error) {
	items := listOf(v) // targetFields has rejected an empty list
	if get(items[0], "Key") != nil {
		var t fleet.WindowTarget
		err = readConditions(&t, v)
		return []fleet.WindowTarget{t}, err
	}

	err = collectErrors(items, func(item *value) error {
		t, err := targetOf(item)
		targets = append(targets, t)
		return err
	})
	return targets, err
}

// targetOf reads a target, or the name of one.
func targetOf(v *value) (t fleet.WindowTarget, err error) {
	if isText(v) {
		if strings.ContainsAny(v.Text, "=*[,") {
			err = v.Errorf("invalid target %.140q: write Labels: KEY=VALUE or Nodes: SET", v.Text)
		}
		return fleet.WindowTarget{Name: v.Text}, err
	}

	fields := append(selectorFields(&t), fieldTable{
		{"Name", parseInto(&t.Name, stringOf)},
		{"Targets", func(_ string, v *value) error { return readConditions(&t, v) }}, // as SSM registers a named target
	}...)
	err = fields.read(v)
	return t, err
}

// errEmptySelector returns the error for an empty selector, which looks like "no hosts" but would
// widen the selection.
func errEmptySelector(key string, v *value) error {
	return v.Errorf("%s is empty: give it a value, or remove the key", key)
}

func nodeIDsOf(key string, v *value) (ids []fleet.NodeID, _ error) {
	texts, err := textsOf(key, v)
	for _, text := range texts {
		ids = append(ids, fleet.NodeID(text))
	}
	return ids, err
}

// forgetIDs removes the host IDs for which t also has names. Names are resolved to IDs each time a
// target is stored, so those IDs are only the result of an earlier lookup.
func forgetIDs(t *fleet.WindowTarget) {
	if len(t.Nodes) > 0 {
		t.InstanceIds = nil
	}
	if len(t.Exclude) > 0 {
		t.ExcludeIds = nil
	}
}

// readConditions adds targets in SSM's form to t.
func readConditions(t *fleet.WindowTarget, v *value) error {
	return collectErrors(listOf(v), func(item *value) error { return readCondition(t, item) })
}

// readCondition adds one of SSM's conditions, such as {Key: "tag:role", Values: [web]}, to t.
func readCondition(t *fleet.WindowTarget, item *value) error {
	f, err := filterOf(item)
	if err != nil {
		return err
	}
	if len(f.Values) == 0 {
		return item.Errorf("the target has no Values")
	}

	label, isTag := strings.CutPrefix(f.Key, "tag:")
	listsHosts := sameWord(f.Key, "InstanceIds")
	switch {
	case isTag:
		t.Labels = append(t.Labels, fleet.LabelFilter{Key: label, Values: f.Values})
	case sameWord(f.Key, "tag-key") && len(f.Values) == 1: // the label can have any value
		t.Labels = append(t.Labels, fleet.LabelFilter{Key: f.Values[0]})
	case listsHosts && slices.Equal(f.Values, []string{"*"}):
		t.All = true
	case listsHosts:
		if len(t.Nodes) > 0 {
			return item.Errorf("the target names hosts twice: list them in one place")
		}
		t.Nodes = f.Values
		forgetIDs(t)
	default:
		return item.Errorf("invalid target key %.140q: expected tag:KEY, InstanceIds, or tag-key with one value", f.Key)
	}
	return nil
}

// writtenTarget is the file representation of a target.
type writtenTarget struct {
	fleet.WindowTarget
	Labels  []any `json:"Labels,omitempty"`
	Without []any `json:"Without,omitempty"`
}

func writtenTargets(targets ...fleet.WindowTarget) (written []writtenTarget) {
	for _, t := range targets {
		forgetIDs(&t)
		written = append(written, writtenTarget{t, writtenFilters(t.Labels), writtenFilters(t.Without)})
	}
	return written
}
