package paramstore

import (
	"slices"
	"strings"
	"testing"

	"fleet/node/ssm"
)

func TestSpellings(t *testing.T) {
	for name, want := range map[string][]string{
		"db": {"db", "/db"}, "/db": {"/db", "db"}, " /app/db ": {"/app/db"},
		"": nil, "a b": nil, "app/db": nil, "/app//db": nil, "/app/": nil, "db:1": nil,
	} {
		if got, err := Spellings(name); (err != nil) != (want == nil) || err == nil && !slices.Equal(got, want) {
			t.Errorf("%q: got %q, %v; want %q", name, got, err, want)
		}
	}
}

func TestRepeatedLabelFilter(t *testing.T) {
	prod := ssm.ParameterStringFilter{Key: "Label", Values: []string{"prod"}}
	test := ssm.ParameterStringFilter{Key: "Label", Values: []string{"test"}}

	labels, _, err := cutLabelFilter([]ssm.ParameterStringFilter{prod, test})
	if err == nil || !strings.Contains(err.Error(), "only one Label filter") {
		t.Errorf("different filters: got %q, %v; want an error", labels, err)
	}

	labels, _, err = cutLabelFilter([]ssm.ParameterStringFilter{prod, prod})
	if err != nil || !slices.Equal(labels, prod.Values) {
		t.Errorf("identical filters: got %q, %v; want %q", labels, err, prod.Values)
	}
}
