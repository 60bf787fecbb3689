package folder

// This file reads and writes the label filters of a target. Hosts must match the filters under the
// key Labels, and must not match those under Without. These forms are equivalent:
//
//	Labels: role=web,api
//	Labels: {role: [web, api]}
//	Labels: [{Key: role, Values: [web, api]}]
//
// Reading continues after an error, so that all problems of a file are reported together. A filter
// can therefore be stored even though it is incomplete.

import (
	"errors"
	"reflect"
	"strings"
	"unicode/utf8"

	"fleet/node/fleet"
)

// readLabels adds the filters under Labels or Without to t.
func readLabels(t *fleet.WindowTarget, key string, v *value) error {
	previous := new(value)
	return collectErrors(listOf(v), func(item *value) error {
		if err := checkSplitAtComma(previous, item); err != nil {
			return err
		}
		previous = item

		// The long form is {Key: role, Values: [web]}. Outside a list, {Key: x} without Values is
		// the short form of a label that is named Key.
		inList := item != v // listOf returns v itself if v is not a list
		isLongForm := get(item, "Key") != nil && (inList || get(item, "Values") != nil)
		if isLongForm {
			f, err := filterOf(item)
			addFilter(t, key, f)
			return err
		}
		return readShortLabels(t, key, item)
	})
}

// checkSplitAtComma rejects the two items into which YAML splits [role=web,api]. The author probably
// meant one label with two values, but would get role=web and a second label named api. The parsed
// list has no commas, so only the columns of the items show that there was no space between them.
func checkSplitAtComma(previous, item *value) error {
	widthWithComma := utf8.RuneCountInString(previous.Text) + 1
	adjacent := item.Line == previous.Line && int(item.Column-previous.Column) == widthWithComma
	bareWord := isText(item) && !strings.Contains(item.Text, "=")
	if adjacent && bareWord && strings.Contains(previous.Text, "=") {
		return item.Errorf(`ambiguous label: write "%.140s,%.140s" in quotes, or put a space after the comma for two labels`,
			previous.Text, item.Text)
	}
	return nil
}

// readShortLabels adds the filters of an item such as role=web, role!=db or {role: web} to t.
func readShortLabels(t *fleet.WindowTarget, key string, item *value) error {
	if isEmpty(item) {
		return errEmptySelector(key, item)
	}
	labels, err := labelsOf("Labels", item)
	if err != nil {
		return err
	}

	for _, label := range labels {
		f, op, err := parseFilter(label)
		switch {
		case err != nil:
			return item.Errorf("invalid label %.140q: %v", label, err)
		case op != equals && key == "Without":
			return item.Errorf("invalid label %.140q: Without already negates its labels: write KEY=VALUE, or move it to Labels", label)
		case op == differsIfPresent:
			t.Without = append(t.Without, f)
		case op == differs:
			addFilter(t, "Without", f)
		default:
			addFilter(t, key, f)
		}
	}
	return nil
}

// addFilter adds a filter to the list of t that key names: Labels or Without.
func addFilter(t *fleet.WindowTarget, key string, f fleet.LabelFilter) {
	if key == "Without" {
		t.Without = append(t.Without, f)
		t.MustMatch = append(t.MustMatch, f)
	} else {
		t.Labels = append(t.Labels, f)
	}
}

// A labelOperator is what separates the key of a filter from its values.
type labelOperator int

const (
	equals           labelOperator = iota // KEY=A,B, or only KEY
	differs                               // KEY!=A,B
	differsIfPresent                      // KEY?!=A,B, for a label that no host needs to have
)

// parseFilter reads a label filter in its short form.
func parseFilter(text string) (f fleet.LabelFilter, op labelOperator, err error) {
	key, list, hasValues := strings.Cut(text, "=")
	if before, ok := strings.CutSuffix(key, "?!"); ok {
		key, op = before, differsIfPresent
	} else if before, ok := strings.CutSuffix(key, "!"); ok {
		key, op = before, differs
	}

	f.Key = strings.TrimSpace(key)
	switch {
	case op != equals && !hasValues:
		return f, op, errors.New("expected KEY, KEY=VALUE or KEY!=VALUE")
	case strings.Contains(list, "="):
		return f, op, errors.New("write each label as an item of a list")
	case strings.ContainsAny(list, "*?") || strings.HasPrefix(list, "!"):
		return f, op, errors.New("values are not patterns: write KEY=A,B or KEY!=VALUE")
	case hasValues:
		for value := range strings.SplitSeq(list, ",") {
			f.Values = append(f.Values, strings.TrimSpace(value))
		}
	}
	return f, op, fleet.CheckLabel(f.Key, "")
}

// filterOf reads a map with Key and Values.
func filterOf(v *value) (f fleet.LabelFilter, err error) {
	fields := fieldTable{
		{"Key", parseInto(&f.Key, stringOf)},
		{"Values|Value", parseInto(&f.Values, textsOf)},
	}
	err = fields.wrap(rejectNull).read(v)
	return f, err
}

// writtenFilters formats each filter as KEY=A,B if that form round-trips, and otherwise keeps
// it as a struct.
func writtenFilters(filters []fleet.LabelFilter) (written []any) {
	for _, f := range filters {
		text := f.Key + "=" + strings.Join(f.Values, ",")
		text = strings.TrimSuffix(text, "=") // a filter without values is only its key

		parsed, _, err := parseFilter(text)
		if err == nil && reflect.DeepEqual(parsed, f) {
			written = append(written, text)
		} else {
			written = append(written, f)
		}
	}
	return written
}
