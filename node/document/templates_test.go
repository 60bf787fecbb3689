package document

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"fleet/node/lib/hosttemplate"
	"fleet/node/lib/testcheck"
)

func templateDocument(t *testing.T, template string) *Document {
	return parse(t, fmt.Sprintf(`{"schemaVersion": "2.2", "parameters": {"Text": {"type": "String"}},
		"mainSteps": [{"action": "fleet:file", "name": "f", "inputs": {"path": "/f", "template": true, "content": %q}}]}`, template))
}

// Each value would compute 42 if it could leave the place of its reference.
func TestValuesNeverBecomeTemplateCode(t *testing.T) {
	for _, c := range []struct{ place, template, value string }{
		{"text", `{{ Text }}`, `"}}{{ mul 6 7 }}{{"`},
		{"comment", `{{/* was {{ Text }} */}}`, `*/}}{{ mul 6 7 }}{{/*`},
		{"raw string", "{{ `{{ Text }}` }}", "`}}{{ mul 6 7 }}{{`"},
		{"quoted string", `{{ "a{{ Text }}" }}`, `}}{{ mul 6 7 }}{{`},
	} {
		inputs, _, err := bindAndResolve(templateDocument(t, c.template), map[string][]string{"Text": {c.value}})
		testcheck.NoError(t, err)

		got, err := hosttemplate.Render(t.Context(), "content", asText(inputs["content"]), nil, nil)
		if strings.Contains(got, "42") {
			t.Errorf("%s: the value was executed: %q", c.place, got)
		}
		if c.place == "text" && got != c.value {
			t.Errorf("%s: got %q, %v, want the value", c.place, got, err)
		}
	}
}

func TestTemplateKeepsValues(t *testing.T) {
	for _, value := range []string{"plain", "two\nlines\r\n", `back\slash "quoted"`, "grüße \u202e", "a " + SecretMark("/key", 3) + " b"} {
		got, err := hosttemplate.Render(t.Context(), "content", "{{"+inertConstant(value)+"}}", nil, nil)
		if got != value {
			t.Errorf("got %q, %v, want %q", got, err, value)
		}
	}
}

func TestTemplateReads(t *testing.T) {
	d := templateDocument(t, `{{ Text }} {{ param "/web/key" }} {{ param (print "/tls/" .Parameters.Text) }}`)
	got, err := TemplateReads(d, map[string][]string{"Text": {`{{ param "/db/password" }}`}})
	testcheck.NoError(t, err)
	if want := []string{"/tls/*", "/web/key"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// Voters see what a template reads, even if it calls default.
func TestTemplateWithDefault(t *testing.T) {
	d := templateDocument(t, `{{ param "/port" | default 80 }}{{ range hosts "role=app" }}{{ end }}`)
	parameters := map[string][]string{"Text": {"x"}}

	reads, readsErr := TemplateReads(d, parameters)
	selectors, selectorsErr := HostSelectors(d, parameters)
	testcheck.NoError(t, errors.Join(readsErr, selectorsErr))

	if len(reads) != 1 || len(selectors) != 1 {
		t.Errorf("got %q and %q, want one parameter and one list of hosts", reads, selectors)
	}
}
