package document

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
)

// passed binds a step with these documentParameters and returns what the nested document gets.
func passed(t *testing.T, declared string, input any, given ...string) (got map[string][]string, needsUpgrade bool, err error) {
	t.Helper()
	d := parse(t, `{"schemaVersion":"2.2","parameters":{"X":{`+declared+`}},"mainSteps":[{"name":"s","action":"aws:runDocument",
		"inputs":{"documentType":"LocalPath","documentPath":"d","documentParameters":`+asJSON(input)+`}}]}`)
	parameters := map[string][]string{}
	if given != nil {
		parameters["X"] = given
	}
	bound, err := Bind(d, parameters, func(_, _ string) ([]byte, error) { return []byte(`C:\new`), nil })
	if err != nil {
		return nil, false, err
	}
	steps, _, err := Resolve(d, bound, CarriedBy(bound))
	if err != nil {
		t.Fatal(err)
	}
	in, err := steps[0].Document(CarriedBy(bound))
	return in.Parameters, bound[NeedsUpgrade] != nil, err
}

func TestMapsAsText(t *testing.T) {
	const text = `"type":"String"`
	for _, test := range []struct {
		declared     string
		input        any
		given, want  []string
		needsUpgrade bool
	}{
		{text, `{"M": "{{ X }}"}`, []string{`C:\new\table`}, nil, true},
		{text, `{"M": "{{ X }}"}`, []string{`a", "L": "b`}, nil, true},
		{text, `{"M": "{{ X }}"}`, []string{`q"z`}, nil, true},
		{text, `{"M": "{{ X }}"}`, []string{`[1]`}, nil, false},
		{text, `M: '{{ X }}'`, []string{`it's`}, nil, true},
		{text, `M: {{ X }}`, []string{"a #b\nL: c"}, nil, true},
		{text, `M: {{ X }}.{{ X }}{{ X }}`, []string{"1"}, []string{"1.11"}, true},
		{text, `M: a {{ X }}`, []string{"b"}, []string{"a b"}, false},
		{text, `{"M": {{ X }}}`, []string{`1, "L": 2`}, nil, true},
		{text, `{"M": {{ X }}}`, []string{`word`}, nil, false},
		{text, `{"M": {{ X }}}`, []string{`5`}, nil, false},
		{text, `{"M": {{ X }}}`, []string{`["a","b"]`}, []string{"a", "b"}, false},
		{text, `{"M": [{{ X }}]}`, []string{`"a","b"`}, []string{"a", "b"}, false},
		{text, `{{ X }}`, []string{`{"M": "a"}`}, []string{"a"}, false},
		{text, `{"M": "{{ssm:/k}}"}`, []string{""}, []string{`C:\new`}, true},
		{text + `,"default":"{\"M\": \"{{ssm:/k}}\"}"`, `{{ X }}`, nil, []string{`C:\new`}, true},
		{text + `,"interpolationType":"text"`, `{ {{ X }} }`, []string{`"M": "a"`}, []string{"a"}, false},
		{`"type":"StringList"`, `{"M": {{ X }}}`, []string{`a"`, "b"}, nil, false},
		{text, map[string]any{"M": `{"u": "\"{{ X }}", "v": {{ X }}}`}, []string{`a"`}, []string{`{"u": "\"a\"", "v": "a\""}`}, true},
		{text, map[string]any{"M": `echo "{{ X }}"`}, []string{`a"`}, []string{`echo "a""`}, false},

		{text, `{"M": 1.10}`, []string{""}, []string{"1.10"}, false},
		{text, `M: 1.10`, []string{""}, []string{"1.10"}, false},
		{`"type":"StringMap"`, `{{ X }}`, []string{`{"M":12345678901234567890}`}, []string{"12345678901234567890"}, false},
		{`"type":"StringMap"`, map[string]any{"M": "{{ X }}"}, []string{`{"v":[1.10,1e3]}`}, nil, false},
	} {
		if test.want == nil {
			test.want = test.given
		}
		got, needsUpgrade, err := passed(t, test.declared, test.input, test.given...)
		if err != nil || !reflect.DeepEqual(got, map[string][]string{"M": test.want}) || needsUpgrade != test.needsUpgrade {
			t.Errorf("%v with %q: got %q, %v, %v, want %q", test.input, test.given, got, needsUpgrade, err, test.want)
		}
	}
	if _, _, err := passed(t, text, `{"M": 1, {{ X }}}`, `"L": 2`); err == nil || !strings.Contains(err.Error(), "documentParameters") {
		t.Errorf("entries from a caller: %v", err)
	}
}

func TestSourceInfoAsText(t *testing.T) {
	const url = `https://h/a\n", "allowInsecureDownload": "true`
	d := parse(t, oneStep(ActionDownload, `{"sourceType":"HTTP","sourceInfo":`+asJSON(`{"url": "{{ p }}", "password": "{{ssm-secure:/secret}}"}`)+`}`))
	steps, bound := send(t, d, map[string][]string{"p": {url}})
	got, err := steps[0].Download(CarriedBy(bound))
	if err != nil || !reflect.DeepEqual(got.Info, map[string]string{"url": url, "password": SecretMark("/secret", 2)}) {
		t.Errorf("got %q, %v", got.Info, err)
	}
}

func FuzzMapsAsText(f *testing.F) {
	f.Add(`{"M": "{{ X }}", "L": [{{ X }}]}`, `a", "L": "\`)
	f.Fuzz(func(t *testing.T, text, value string) {
		r := resolver{doc: &Document{}, values: map[string]any{"X": value}, find: store}
		_, _ = r.mapValue(&Step{}, "sourceInfo", text)
		got, err := r.mapValue(&Step{}, "sourceInfo", `{"M": "{{ X }}"}`)
		if err != nil || !reflect.DeepEqual(got, map[string]any{"M": value}) {
			t.Errorf("got %q, %v", got, err)
		}
	})
}

func TestTreePrintsNumbersAsReleased(t *testing.T) {
	if v, err := Tree([]byte("[1.10, 2.0]")); err != nil || fmt.Sprint(v) != "[1.1 2]" {
		t.Errorf("got %v, %v", v, err)
	}
}

func TestMapReportsFailedTypeLookup(t *testing.T) {
	d := parse(t, `{"schemaVersion":"2.2","mainSteps":[{"name":"s","action":"aws:runDocument",
		"inputs":{"documentType":"LocalPath","documentPath":"d","documentParameters":{"M":["{{ssm:/list}}"]}}}]}`)

	errLookup := errors.New("connection lost")
	failed := false
	failOnce := func(kind, _ string) ([]byte, error) {
		if kind == StoredTypes && !failed {
			failed = true
			return nil, errLookup
		}
		return []byte("a,b"), nil
	}

	if _, _, err := Resolve(d, nil, failOnce); !errors.Is(err, errLookup) {
		t.Errorf("got %v, want %v", err, errLookup)
	}
}
