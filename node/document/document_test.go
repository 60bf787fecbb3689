package document

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/actions"
)

var update = testcheck.Update

// withInputs returns a JSON document with one parameter p and one step with the given inputs.
// The step is a script if the inputs include one.
func withInputs(parameter, inputs string) string {
	if parameter == "" {
		parameter = `{"type":"String","default":"x"}`
	}
	action := "test:step"
	if strings.Contains(inputs, "runCommand") {
		action = "aws:runShellScript"
	}
	return fmt.Sprintf(`{"schemaVersion":"2.2","parameters":{"p":%s},
		"mainSteps":[{"action":%q,"name":"s","inputs":%s}]}`, parameter, action, inputs)
}

func parse(t testing.TB, content string) *Document {
	t.Helper()
	d, err := Parse([]byte(content))
	if err != nil {
		t.Fatalf("parse: %v", err)
	}
	return d
}

func TestParse(t *testing.T) {
	want := &Document{
		SchemaVersion: "2.2", Description: "Say hello", Idempotent: true,
		Parameters: map[string]Parameter{
			"who":   {Type: String, Description: "Whom", Default: "world", AllowedPattern: "[a-z]+", MaxItems: -1, MinChars: 1, MaxChars: 20, Interpolation: EnvVar},
			"count": {Type: Integer, Default: int64(3), AllowedValues: []string{"1", "3"}, MaxItems: -1, MaxChars: -1},
			"lines": {Type: StringList, MinItems: 1, MaxItems: 5, MaxChars: -1, DisplayType: "textarea"},
		},
		Steps: []Step{
			{
				Name: "hello", Action: "aws:runShellScript",
				Precondition: Precondition{"StringEquals": {{"platformType", "platformType"}, {"Linux", "Linux"}}},
				Inputs: map[string]any{
					"runCommand": []any{"#!/bin/sh\necho \"$SSM_who\"\n", "exit 0"}, "timeoutSeconds": int64(60), "onFailure": "exit",
				},
			},
			{Name: "again", Action: "my:plugin", Inputs: map[string]any{"x": map[string]any{"y": nil, "z": 1.5, "on": true}}},
		},
	}
	for name, content := range map[string]string{
		"JSON": `{"schemaVersion": "2.2", "description": "Say hello", "idempotent": true, "parameters": {
			"who": {"type": "String", "description": "Whom", "default": "world", "allowedPattern": "[a-z]+", "minChars": 1, "maxChars": "20", "interpolationType": "ENV_VAR"},
			"count": {"type": "Integer", "default": "3", "allowedValues": [1, "3"]},
			"lines": {"type": "StringList", "minItems": 1, "maxItems": 5, "displayType": "textarea"}},
			"mainSteps": [
			{"action": "aws:runShellScript", "name": "hello", "precondition": {"StringEquals": ["platformType", "Linux"]},
			 "inputs": {"runCommand": ["#!/bin/sh\necho \"$SSM_who\"\n", "exit 0"], "timeoutSeconds": 60, "onFailure": "exit"}},
			{"action": "my:plugin", "name": "again", "inputs": {"x": {"y": null, "z": 1.5, "on": true}}}]}`,
		"YAML": `---
schemaVersion: 2.2
description: Say hello
idempotent: true
parameters:
  who: {type: String, description: Whom, default: world, allowedPattern: '[a-z]+', minChars: 1, maxChars: 20, interpolationType: ENV_VAR}
  count:
    type: Integer
    default: 3
    allowedValues: [1, 3]
  lines:
    type: StringList
    minItems: 1
    maxItems: 5
    displayType: textarea
mainSteps:
- action: &shell aws:runShellScript   # a comment
  name: hello
  precondition:
    StringEquals:
    - platformType
    - Linux
  inputs:
    runCommand:
    - |
      #!/bin/sh
      echo "$SSM_who"
    - exit 0
    timeoutSeconds: 60
    onFailure: exit
- action: my:plugin
  name: again
  inputs:
    x:
      y: ~
      z: 1.5
      on: true
...
`,
	} {
		t.Run(name, func(t *testing.T) {
			got := parse(t, content)
			for name, p := range got.Parameters { // compiled regexps cannot be compared
				p.pattern = nil
				got.Parameters[name] = p
			}
			for i := range got.Steps {
				got.Steps[i].spot = spot{}
			}
			if !reflect.DeepEqual(got, want) { //nolint:govet // its only error must be nil
				t.Errorf("got  %+v\nwant %+v", got, want)
			}
		})
	}
}

func TestParseRefuses(t *testing.T) {
	step := `{"action":"a:b","name":"s"}`
	doc := func(rest string) string { return `{"schemaVersion":"2.2",` + rest + `}` }
	steps := func(s string) string { return doc(`"mainSteps":[` + s + `]`) }
	parameter := func(p string) string {
		return doc(`"parameters":{"p":` + p + `},"mainSteps":[` + step + `]`)
	}
	deep := strings.Repeat("[", 40) + strings.Repeat("]", 40)
	tests := []struct {
		name    string
		content string
		want    string // substring of the error
	}{
		{"empty", "", "empty"},
		{"blank", " \n\t", "empty"},
		{"not UTF-8", "{\"a\":\"\xff\"}", "UTF-8"},
		{"NUL", "a: \x00", "NUL bytes"},
		{"cut JSON", `{"schemaVersion":`, "1:18: JSON: unexpected end of input"},
		{"two JSON documents", steps(step) + `{}`, "after the end"},
		{"JSON list", `[1]`, "expected a map"},
		{"twice in JSON", `{"schemaVersion":"2.2","schemaVersion":"2.2"}`, "duplicate key"},
		{"twice in an input", steps(`{"action":"a:b","name":"s","inputs":{"a":1,"a":2}}`), "duplicate key"},
		{"deep JSON", steps(`{"action":"a:b","name":"s","inputs":{"a":` + deep + `}}`), "levels deep"},
		{"other case", `{"SchemaVersion":"2.2"}`, "did you mean schemaVersion?"},
		{"slip beside the key", doc(`"parameters":{},"parameter":{},"mainSteps":[` + step + `]`), "parameters is also set"},
		{"no version", `{"mainSteps":[` + step + `]}`, "schemaVersion"},
		{"version 1.2 with steps", `{"schemaVersion":"1.2","mainSteps":[` + step + `]}`, "runtimeConfig"},
		{"version 0.3", `{"schemaVersion":"0.3","mainSteps":[` + step + `]}`, "Automation"},
		{"no steps", doc(`"description":"x"`), "mainSteps"},
		{"empty steps", steps(``), "mainSteps"},
		{"too many steps", steps(strings.TrimSuffix(strings.Repeat(step+",", 65), ",")), "mainSteps"},
		{"two steps of one name", steps(step + "," + step), "duplicate step name"},
		{"step without name", steps(`{"action":"a:b"}`), "name"},
		{"step with a line feed in its name", steps(`{"action":"a:b","name":"a\nb"}`), "name"},
		{"script without a script", steps(`{"action":"aws:runShellScript","name":"s"}`), "requires runCommand"},
		{"slip in the inputs", steps(`{"action":"aws:runShellScript","name":"s","inputs":{"runComand":["true"]}}`), "did you mean runCommand?"},
		{"step without action", steps(`{"name":"s"}`), "action"},
		{"action without plugin", steps(`{"action":"aws","name":"s"}`), "action"},
		{"inputs as a list", steps(`{"action":"a:b","name":"s","inputs":[]}`), "inputs"},
		{"onFailure unknown", steps(`{"action":"a:b","name":"s","inputs":{"onFailure":"stop"}}`), "onFailure"},
		{"onSuccess unknown", steps(`{"action":"a:b","name":"s","inputs":{"onSuccess":"stop"}}`), "onSuccess"},
		{"finallyStep unknown", steps(`{"action":"a:b","name":"s","inputs":{"finallyStep":{}}}`), "finallyStep"},
		{"precondition of numbers", steps(`{"action":"a:b","name":"s","precondition":{"StringEquals":[[],2]}}`), "must be a string"},
		{"idempotent as text", doc(`"idempotent":"true","mainSteps":[` + step + `]`), "idempotent"},
		{"parameter name", doc(`"parameters":{"a_b":{"type":"String"}},"mainSteps":[` + step + `]`), "letters and digits"},
		{"parameter without type", parameter(`{}`), "type"},
		{"parameter of unknown type", parameter(`{"type":"Secret"}`), "type"},
		{"parameter with a slip", parameter(`{"type":"String","allowedValue":["a"]}`), "allowedValues"},
		{"letters that changed places", steps(`{"action":"a:b","name":"s","inptus":{}}`), "did you mean inputs?"},
		{"parameter of fleet's own name", doc(`"parameters":{"FleetDocuments":{"type":"String"}},"mainSteps":[` + step + `]`), "reserved"},
		{"look-ahead", parameter(`{"type":"String","allowedPattern":"(?=a)b"}`), "RE2"},
		{"long pattern", parameter(`{"type":"String","allowedPattern":"` + strings.Repeat("a", 1025) + `"}`), "1025"},
		{"negative count", parameter(`{"type":"String","minChars":-1}`), "minChars"},
		{"interpolation type", parameter(`{"type":"String","interpolationType":"TEXT"}`), "interpolationType"},
		{"interpolation of a list", parameter(`{"type":"StringList","interpolationType":"ENV_VAR"}`), "interpolationType"},
		{"default of another type", parameter(`{"type":"StringList","default":"a"}`), "default"},
		{"cut YAML", "a: [", ""},
		{"twice in YAML", "schemaVersion: '2.2'\nschemaVersion: '2.2'\n", ""},
		{"two YAML documents", "a: 1\n---\nb: 1\n", "2 documents"},
		{"YAML tag", "schemaVersion: !!str 2.2\n", "tags"},
		{"YAML custom tag", "schemaVersion: !!python/object:os.system 2.2\n", "tags"},
		{"YAML merge of a text", "a: &a b\nc:\n  <<: *a\n", "<< takes a map"},
		{"YAML alias to nothing", "a: *b\n", "anchor"},
		{"YAML alias in itself", "a: &a [*a]\n", "anchor"},
		{"YAML number as key", "1: a\n", "key"},
		{"YAML octal", "a: 0755\n", "quotes"},
		{"YAML underscore", "a: 1_000\n", ""},
		{"YAML infinity", "a: .inf\n", ""},
		{"deep YAML flow", "a: " + deep, "levels deep"},
		{"deep YAML entries", strings.Repeat("- ", 1000) + "a", "levels deep"},
		{"billion laughs", billionLaughs(), ""},
		{"too large", strings.Repeat(" ", MaxContent) + "{", "the limit is"},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			var d *Document
			var err error
			took := testcheck.CPUTime(func() { d, err = Parse([]byte(test.content)) })
			if err == nil || !strings.Contains(err.Error(), test.want) {
				t.Fatalf("got %+v, %v, want an error with %q", d, err, test.want)
			}
			var e *fleet.Error
			if k := fleet.KindOf(err); k != fleet.Invalid && k != fleet.TooLarge {
				t.Errorf("kind %v", k)
			}
			if !asError(err, &e) || e.Code == "" {
				t.Errorf("no SSM code: %v", err)
			}
			if took > 5*time.Second {
				t.Errorf("took %v", took)
			}
		})
	}
}

func asError(err error, to **fleet.Error) bool {
	e, ok := err.(*fleet.Error) //nolint:errorlint // check only the outermost error
	*to = e
	return ok
}

func billionLaughs() string {
	var b strings.Builder
	b.WriteString("a0: &a0 [lol, lol, lol, lol, lol, lol, lol, lol, lol, lol]\n")
	for i := 1; i < 12; i++ {
		fmt.Fprintf(&b, "a%d: &a%d [%s]\n", i, i, strings.TrimSuffix(strings.Repeat(fmt.Sprintf("*a%d, ", i-1), 10), ", "))
	}
	return b.String()
}

func TestYAMLAliases(t *testing.T) {
	d := parse(t, `
schemaVersion: "2.2"
mainSteps:
- action: &shell aws:runShellScript
  name: one
  inputs: &in
    runCommand: [echo]
- action: *shell
  name: two
  inputs: *in
`)
	if d.Steps[1].Action != "aws:runShellScript" || !reflect.DeepEqual(d.Steps[0].Inputs, d.Steps[1].Inputs) {
		t.Errorf("got %+v", d.Steps)
	}
}

func TestTimeout(t *testing.T) {
	tests := []struct {
		value string // supplied by the caller, or written in the document
		want  time.Duration
	}{
		{"null", time.Hour},
		{`""`, time.Hour},
		{"5", 5 * time.Second},
		{`"172800"`, 48 * time.Hour},
		{`" 60"`, time.Minute},
		{"4", 0}, {"172801", 0}, {`"-5"`, 0}, {`"5s"`, 0}, {"5.5", 0},
	}
	for _, test := range tests {
		t.Run(test.value, func(t *testing.T) {
			// An invalid value in the document falls back to the default, as in SSM, with a warning.
			d, problems := Read([]byte(withInputs("", `{"timeoutSeconds":`+test.value+`}`)))
			steps, _, err := Resolve(d, nil, nil)
			if err != nil {
				t.Fatal(err)
			}
			want := test.want
			if want == 0 {
				want = time.Hour
			}
			if got, err := steps[0].Timeout(); err != nil || got != want || (len(problems) > 0) != (test.want == 0) {
				t.Errorf("in the document: got %v, %v, %v, want %v", got, err, problems, want)
			}
			if test.value == "null" {
				return
			}
			d = parse(t, withInputs("", `{"timeoutSeconds":"{{ p }}"}`))
			if steps, _, err = Resolve(d, map[string][]string{"p": {strings.Trim(test.value, `"`)}}, nil); err != nil {
				t.Fatal(err)
			}
			if got, err := steps[0].Timeout(); got != test.want || (err == nil) != (test.want != 0) {
				t.Errorf("from a caller: got %v, %v, want %v", got, err, test.want)
			}
		})
	}
}

func TestExecutionSeconds(t *testing.T) {
	content, _, _ := Builtin("AWS-RunShellScript")
	d := parse(t, string(content))
	commands := []string{"true"}
	tests := []struct {
		name       string
		parameters map[string][]string
		want       int
		code       string
	}{
		{"default", map[string][]string{"commands": commands}, 3600, ""},
		{"given", map[string][]string{"commands": commands, "executionTimeout": {"5"}}, 5, ""},
		{"longest", map[string][]string{"commands": commands, "executionTimeout": {"172800"}}, 172800, ""},
		{"too short", map[string][]string{"commands": commands, "executionTimeout": {"4"}}, 0, codeParameters},
		{"too long", map[string][]string{"commands": commands, "executionTimeout": {"172801"}}, 0, codeParameters},
		{"no commands", nil, 0, codeParameters},
		{"empty commands", map[string][]string{"commands": {}}, 0, codeParameters},
		{"unknown parameter", map[string][]string{"commands": commands, "Commands": commands}, 0, codeParameters},
		{"two values for one", map[string][]string{"commands": commands, "executionTimeout": {"5", "6"}}, 0, codeParameters},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			got, err := ExecutionSeconds(d, test.parameters)
			var e *fleet.Error
			if got != test.want || (err == nil) != (test.code == "") || err != nil && (!asError(err, &e) || e.Code != test.code) {
				t.Errorf("got %d, %v, want %d, code %q", got, err, test.want, test.code)
			}
		})
	}
	two := parse(t, `{"schemaVersion":"2.2","mainSteps":[{"action":"a:b","name":"x","inputs":{"timeoutSeconds":10}},{"action":"a:b","name":"y"}]}`)
	if got, err := ExecutionSeconds(two, nil); got != 3610 || err != nil {
		t.Errorf("two steps: %d, %v", got, err)
	}
}

func TestBuiltin(t *testing.T) {
	for name, files := range builtins {
		if len(BuiltinVersions(name)) != len(files) {
			t.Fatalf("%s not found", name)
		}
		for _, content := range BuiltinVersions(name) {
			// Some parameters, such as Validate of Fleet-File, are meant to be commands.
			isIntended := func(p Problem) bool { return p.Advice && strings.Contains(p.Text, "allows any command") }
			if findings := slices.DeleteFunc(parse(t, string(content)).lint(), isIntended); len(findings) > 0 {
				t.Errorf("%s: %v", name, findings)
			}
		}
	}
	// The AWS document has only SSM's parameters. Extensions belong in the Fleet document.
	aws, _, _ := Builtin("AWS-RunShellScript")
	ours, _, _ := Builtin("Fleet-RunShellScript")
	if got := parse(t, string(aws)).parameterNames(); got != "commands, executionTimeout, workingDirectory" {
		t.Errorf("AWS-RunShellScript has the parameters %s", got)
	}
	if got := parse(t, string(ours)).parameterNames(); got != "commands, environment, executionTimeout, shell, workingDirectory" {
		t.Errorf("Fleet-RunShellScript has the parameters %s", got)
	}
	if _, _, ok := Builtin("aws-runshellscript"); ok {
		t.Error("the lookup is not case-sensitive")
	}
	// Hosts identify built-in documents by digest, so changing a document's content requires a new
	// version.
	golden := filepath.Join("testdata", "builtin.json")
	got := map[string]string{}
	for name := range builtins {
		for i, content := range BuiltinVersions(name) {
			got[fmt.Sprint(name, " ", i+1)] = fleet.Sum(content).String()
		}
	}
	if *update {
		b, err := json.MarshalIndent(got, "", "  ")
		if err == nil {
			err = os.MkdirAll("testdata", 0o755)
		}
		if err == nil {
			err = os.WriteFile(golden, append(b, '\n'), 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	var want map[string]string
	b, err := os.ReadFile(golden)
	if err == nil {
		err = json.Unmarshal(b, &want)
	}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%v: the content of a version changed: got %v, want %v", err, got, want)
	}
}

func TestEnvironmentOfTheBuiltinDocument(t *testing.T) {
	content, _, _ := Builtin("Fleet-RunShellScript")
	d := parse(t, string(content))
	nasty := []string{"A=\"; rm -rf / #", "B=a\nb\n", "_c9={{ commands }}", "D="}
	steps, _, err := Resolve(d, map[string][]string{"commands": {"true"}, "environment": nasty}, nil)
	if err != nil {
		t.Fatal(err)
	}
	if got, ok := Strings(steps[0].Inputs["environment"]); !ok || !slices.Equal(got, nasty) {
		t.Errorf("environment %q, want %q", got, nasty)
	}
	for _, bad := range []string{"", "A", "=x", "1A=x", "A B=x", "A-B=x", "A=\x00", "A=\xff"} {
		if _, _, err := Resolve(d, map[string][]string{"commands": {"true"}, "environment": {bad}}, nil); fleet.KindOf(err) != fleet.Invalid {
			t.Errorf("%q: %v", bad, err)
		}
	}
	if _, _, err := Resolve(d, map[string][]string{"commands": {"true"}, "shell": {"zsh"}}, nil); fleet.KindOf(err) != fleet.Invalid {
		t.Errorf("invalid shell: %v", err)
	}
}

func TestStrings(t *testing.T) {
	tests := []struct {
		value any
		want  []string
		ok    bool
	}{
		{"a", []string{"a"}, true},
		{[]any{"a", "b"}, []string{"a", "b"}, true},
		{[]any{"a", []any{"b", "c"}}, []string{"a", "b", "c"}, true},
		{[]any{}, []string{}, true},
		{[]any{int64(1)}, nil, false},
		{[]any{[]any{int64(1)}}, nil, false},
		{nil, nil, false},
		{int64(1), nil, false},
	}
	for _, test := range tests {
		got, ok := Strings(test.value)
		if ok != test.ok || !reflect.DeepEqual(got, test.want) {
			t.Errorf("%v: got %q, %v, want %q, %v", test.value, got, ok, test.want, test.ok)
		}
	}
}

func FuzzParse(f *testing.F) {
	content, _, _ := Builtin("AWS-RunShellScript")
	f.Add(content)
	f.Add([]byte(billionLaughs()))
	f.Add([]byte("schemaVersion: '2.2'\nmainSteps:\n- {action: 'a:b', name: x, inputs: {a: &a [1, *a]}}\n"))
	f.Add([]byte("schemaVersion: 2.2\nparameters:\n  p: {type: Integer, default: 3}\nmainSteps:\n- action: aws:runShellScript\n  name: s\n  inputs:\n    runCommand: |\n      echo {{ p }}\n"))
	f.Add([]byte("? - - : : [{a: b}]\n"))
	f.Fuzz(func(t *testing.T, content []byte) {
		d, err := Parse(content)
		if err != nil {
			if fleet.KindOf(err) != fleet.Invalid && fleet.KindOf(err) != fleet.TooLarge {
				t.Fatalf("kind of %v", err)
			}
			return
		}
		d.lint()
		given := map[string][]string{}
		for name := range d.Parameters {
			given[name] = []string{"1"}
		}
		steps, env, err := Resolve(d, given, nil)
		if err != nil {
			return
		}
		if len(steps) != len(d.Steps) {
			t.Fatalf("%d steps of %d", len(steps), len(d.Steps))
		}
		for i := range steps {
			_, _ = steps[i].Timeout()
			_, _ = steps[i].Precondition.Met(PlatformLinux)
		}
		for _, e := range env {
			if !strings.HasPrefix(e, EnvPrefix) {
				t.Fatalf("variable %q", e)
			}
		}
	})
}

func TestReadReportsAllProblems(t *testing.T) {
	d, problems := Read([]byte(`schemaVersion: "2.2"
Description: a slip
owner: web
parameters:
  a_b: {type: String}
  days:
    type: Number
mainSteps:
- action: aws:runShellScript
  name: one
  timeoutSeconds: 5
  inputs:
    runCommand: [date]
    onFailure: stop
- action: aws:runShellScript
  name: one
  inputs: {runCommand: [true]}
`))
	want := []string{
		`2:1: Description: unknown key "Description": did you mean description?`,
		`3:1: owner: unknown key, ignored`,
		`5:3: parameters.a_b: a parameter name must be 1 to 128 letters and digits`,
		`7:5: parameters.days.type: "Number" is not one of [String StringList Boolean Integer StringMap MapList]`,
		`11:3: mainSteps[0].timeoutSeconds: unknown key, ignored`,
		`14:5: mainSteps[0].inputs.onFailure: expected exit or successAndExit`,
		`16:3: mainSteps[1].name: duplicate step name "one"`,
	}
	var got []string
	for _, p := range problems {
		got = append(got, p.String())
	}
	if d != nil || !slices.Equal(got, want) {
		t.Errorf("got %v\n%s\nwant\n%s", d, strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	json := "{\n  \"schemaVersion\": \"2.2\",\n  \"mainSteps\": [\n    {\"action\": \"a:b\", \"näme\": \"é\", \"nme\": 1, \"input\": {}}\n  ]\n}"
	_, err := Parse([]byte(json))
	if err == nil || !strings.Contains(err.Error(), "4:36: mainSteps[0].nme: ") || !strings.Contains(err.Error(), "4:46: mainSteps[0].input: ") {
		t.Errorf("JSON: %v", err)
	}
}

// Encodings and line endings used by editors do not change a document.
func TestFileEncodings(t *testing.T) {
	for _, content := range []string{
		"schemaVersion: '2.2'\nmainSteps:\n- action: aws:runShellScript\n  name: é𝄞\n  inputs:\n    runCommand:\n    - |\n      echo a\n      echo b\n",
		"{\"schemaVersion\": \"2.2\",\n\"mainSteps\": [{\"action\": \"aws:runShellScript\", \"name\": \"é𝄞\",\n \"inputs\": {\"runCommand\": [\"echo a\\necho b\\n\"]}}]}",
	} {
		wide := func(order binary.AppendByteOrder, mark bool) []byte {
			var b []byte
			if mark {
				b = order.AppendUint16(b, 0xfeff)
			}
			for _, u := range utf16.Encode([]rune(strings.ReplaceAll(content, "\n", "\r\n"))) {
				b = order.AppendUint16(b, u)
			}
			return b
		}
		for name, saved := range map[string][]byte{
			"plain": []byte(content), "byte order mark": []byte("\ufeff" + content), "CR LF": []byte(strings.ReplaceAll(content, "\n", "\r\n")),
			"UTF-16 LE": wide(binary.LittleEndian, true), "UTF-16 BE": wide(binary.BigEndian, true),
			"UTF-16 LE, no mark": wide(binary.LittleEndian, false), "UTF-16 BE, no mark": wide(binary.BigEndian, false),
		} {
			d, problems := Read(saved)
			if len(problems) > 0 {
				t.Errorf("%s: %v", name, problems)
				continue
			}
			script, _ := Strings(d.Steps[0].Inputs["runCommand"])
			if d.Steps[0].Name != "é𝄞" || !slices.Equal(script, []string{"echo a\necho b\n"}) {
				t.Errorf("%s: step %q, script %q", name, d.Steps[0].Name, script)
			}
		}
	}
}

func TestMergeKeys(t *testing.T) {
	d := parse(t, `
schemaVersion: 2.2
mainSteps:
- &first
  action: aws:runShellScript
  name: one
  inputs: {runCommand: [echo one]}
- <<: *first
  name: two
`)
	if d.Steps[1].Name != "two" || !reflect.DeepEqual(d.Steps[0].Inputs, d.Steps[1].Inputs) {
		t.Errorf("got %+v", d.Steps)
	}
}

func TestOlderSchemas(t *testing.T) {
	d := parse(t, `{"schemaVersion":"1.2","parameters":{"p":{"type":"String","default":"x"}},"runtimeConfig":{
		"aws:runShellScript":{"properties":[{"id":"0.a","runCommand":["echo {{ p }}"],"timeoutSeconds":"60"},{"id":"0.a","runCommand":"id"}]},
		"aws:applications":{"properties":"{{ p }}"},
		"aws:domainJoin":{"properties":{"directoryId":"{{ p }}"}}}}`)
	steps, _, err := Resolve(d, nil, nil)
	var got []string
	for _, s := range steps {
		got = append(got, fmt.Sprintf("%s %s %v", s.Name, s.Action, s.Inputs))
	}
	want := []string{
		"0.a aws:runShellScript map[runCommand:[echo x] timeoutSeconds:60]", "aws:runShellScript-1 aws:runShellScript map[runCommand:id]",
		"aws:applications aws:applications map[properties:x]", "aws:domainJoin aws:domainJoin map[directoryId:x]",
	}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("%v, got\n%s\nwant\n%s", err, strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	for _, version := range []string{"2.0", `"2.0"`, `"2.0.3"`, "2.2"} {
		d := parse(t, "schemaVersion: "+version+"\nmainSteps: [{action: 'a:b', name: s}]\n")
		if d.SchemaVersion != strings.Trim(version, `"`) {
			t.Errorf("%s: got %q", version, d.SchemaVersion)
		}
	}
}

// docs/reference/document.md mentions every key, and its example is valid.
func TestDocumentationPage(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/document.md")
	if err != nil {
		t.Fatal(err)
	}
	guide, err := os.ReadFile("../../docs/run/write-a-document.md")
	if err != nil {
		t.Fatal(err)
	}
	_, example, _ := strings.Cut(string(guide), "```yaml title=\"rotate-logs.yaml\"\n")
	example, _, _ = strings.Cut(example, "```")
	if _, problems := Read([]byte(example)); len(problems) > 0 {
		t.Errorf("the example: %v", problems)
	}
	keys := slices.Concat(parameterKeys, stepKeys, controlKeys, sourceKeys["HTTP"], sourceKeys["Git"], sourceKeys["GitHub"],
		[]string{"schemaVersion", "mainSteps", "runtimeConfig", "idempotent"})
	for action, in := range actions.All {
		if in.Required != "" {
			keys = append(append(keys, action), in.Inputs...)
		}
	}
	for _, key := range keys {
		if !strings.Contains(string(page), "`"+key) && !strings.Contains(string(page), "`inputs."+key) && !strings.Contains(string(page), key+":") {
			t.Errorf("the page does not name %s", key)
		}
	}
}

func TestEmptyInputNameIsNotAScript(t *testing.T) {
	d, err := Parse([]byte(`{"schemaVersion":"2.2","parameters":{"p":{"type":"String"}},"mainSteps":[{"name":"a","action":"fleet:other","inputs":{"":"{{ p }}"}}]}`))
	testcheck.NoError(t, err)
	if steps, _, err := Resolve(d, map[string][]string{"p": {"a;b"}}, nil); err != nil || steps[0].Inputs[""] != "a;b" {
		t.Errorf("got %+v, %v", steps, err)
	}
}
