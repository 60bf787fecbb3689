package runbook

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
)

const someHostID = "mi-0123456789abcdef0"

func mustJSON(t testing.TB, text string) any {
	t.Helper()
	data, err := fromJSON(text)
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return data
}

func stepWith(t testing.TB, action, inputs string) *Step {
	t.Helper()
	return &Step{Name: "s", Action: action, Inputs: mustJSON(t, inputs).(map[string]any)}
}

// sampleScope has user-supplied values, values from the fleet as f.NAME, and values from a
// host as h.NAME.
func sampleScope(t testing.TB) Scope {
	values := mustJSON(t, `{
		"Word": "web", "Words": "a b", "Quote": "say \"$x\"", "List": ["a", "b"], "Empty": [], "Number": 7, "Flag": true, "Map": {"k": "<v>"},
		"Again": "{{ Word }}", "Lines": "cd /\nls", "global:DATE": "2030-01-31", "automation:EXECUTION_ID": "run-1", "ssm:/hosts": ["x", "y"],
		"f.ID": "`+someHostID+`", "f.Word": "web",
		"h.ID": "`+someHostID+`", "h.Word": "web", "h.Quote": "a\"\\\n", "h.List": ["a", "b"], "h.Map": {"commands": ["id"]}, "h.Number": " 10.0\n",
		"h.JSON": "[1, 2]", "h.Secret": "{{fleet-secret:db:1}}", "h.Rest": "{ssm:/db}}", "h.Nothing": ""}`).(map[string]any)
	return func(name string) (Value, error) {
		data, ok := values[name]
		switch {
		case !ok:
			return Value{}, errors.New("no value")
		case strings.HasPrefix(name, "h."):
			return Value{data, fleet.FromHost}, nil
		case strings.HasPrefix(name, "f."), strings.HasPrefix(name, "ssm:"):
			return Value{data, fleet.FromFleet}, nil
		}
		return Value{Data: data}, nil
	}
}

// wantResult compares a result as JSON. A want that begins with "!" is part of an error.
func wantResult(t *testing.T, what string, got any, err error, want string) {
	t.Helper()
	if part, isError := strings.CutPrefix(want, "!"); isError {
		if err == nil || !strings.Contains(err.Error(), part) {
			t.Errorf("%s:\n got %s, %v\nwant an error with %q", what, toJSON(got), err, part)
		}
	} else if err != nil || toJSON(got) != want {
		t.Errorf("%s:\n got %s, %v\nwant %s", what, toJSON(got), err, want)
	}
}

// evaluateAll runs cases of inputs and the result that they must give.
func evaluateAll[T any](t *testing.T, action string, evaluate func(*Step, Scope) (T, error), cases [][2]string) {
	t.Helper()
	for _, c := range cases {
		got, err := evaluate(stepWith(t, action, c[0]), sampleScope(t))
		wantResult(t, c[0], got, err, c[1])
	}
}

func TestValueSubstitution(t *testing.T) {
	for _, c := range [][2]string{
		{`"{{Number}}"`, `[7,0]`},
		{`"{{ List }}\n"`, `[["a","b"],0]`},
		{`" {{ Word }}\n"`, `[" web\n",0]`},
		{`["x", "{{ List }}", "{{ Empty }}", ["{{ Flag }}"]]`, `[["x","a","b",[true]],0]`},
		{`"{{ List }} {{ Map }} {{ Number }}"`, `["[\"a\",\"b\"] {\"k\":\"<v>\"} 7",0]`},
		{`"{{ Again }}!"`, `["{{ Word }}!",0]`},
		{`"{{ .Name }}{{range .A}}{{end}}"`, `["{{ .Name }}{{range .A}}{{end}}",0]`},
		{`{"a": "{{ f.Word }}", "b": 1}`, `[{"a":"web","b":1},1]`},
		{`"{{ h.Nothing }}{{ f.Word }}"`, `["web",2]`},
		{`{"b": "{{ B }}", "a": "{{ A }}"}`, `!In: {{ A }}: no value`},
		{`"` + strings.Repeat("{{f.ID}}", maxSubstituted/len(someHostID)+1) + `"`, `!exceed 1048576 bytes`},
	} {
		e := &evaluator{scope: sampleScope(t), input: "In"}
		v := e.value(mustJSON(t, c[0]))
		wantResult(t, fmt.Sprintf("%.80s", c[0]), []any{v.Data, v.Origin}, e.err, c[1])
	}
}

func TestValueStorage(t *testing.T) {
	const text = `[12345678901234567890,1.10,"<é>",{"a":null}]`
	stored, err := Value{mustJSON(t, text), fleet.FromHost}.Stored("a.B")
	if err != nil || stored != (fleet.RunValue{Name: "a.B", JSON: text, Origin: fleet.FromHost}) {
		t.Fatal(stored, err)
	}
	v := Load(stored)
	wantResult(t, "loaded", []any{v.Texts(), v.Origin}, nil, `[["12345678901234567890","1.10","<é>","{\"a\":null}"],2]`)
	_, err = Value{Data: strings.Repeat("x", MaxValue-1)}.Stored("a.B")
	wantResult(t, "large", nil, err, "!a.B is 24577 bytes")
}

func TestRunInputs(t *testing.T) {
	rb, err := Parse([]byte(`schemaVersion: "0.3"
parameters:
  Name: {type: String, allowedPattern: "[a-z{} ]+"}
  Count: {type: Integer, default: 2}
  Day: {type: String, default: "on {{ global:DATE }}"}
  Hosts: {type: StringList, default: "{{ssm:/hosts}}"}
  Maps: {type: MapList, default: []}
variables:
  Copy: {type: String, default: "{{ Name }}"}
  Total: {type: Integer}
mainSteps:
  - {name: set, action: "aws:updateVariable", inputs: {Name: "variable:Total", Value: "{{ Count }}"}}
`))
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		given map[string][]string
		want  string
	}{
		{map[string][]string{"Name": {"{{ x }}"}}, `["Count=2/0","Day=on 2030-01-31/0","Hosts=[\"x\",\"y\"]/1","Maps=[]/0","Name={{ x }}/2","variable:Copy={{ x }}/2","variable:Total=0/0"]`},
		{map[string][]string{"Name": {"a"}, "Count": {"-3"}, "Day": {""}, "Hosts": {"z"}, "Maps": {`[{"a": 1}, {}]`}},
			`["Count=-3/2","Day=/2","Hosts=[\"z\"]/2","Maps=[{\"a\":1},{}]/2","Name=a/2","variable:Copy=a/2","variable:Total=0/0"]`},
		{nil, "!parameter Name is required"},
		{map[string][]string{"Name": {"A"}}, "!parameter Name: the value does not match"},
		{map[string][]string{"Name": {"a", "b"}}, "!parameter Name: expected one value, got 2"},
		{map[string][]string{"Name": {"a"}, "Count": {"x"}}, "!parameter Count: expected an Integer"},
		{map[string][]string{"Name": {"a"}, "variable:Total": {"1"}}, `!no parameter "variable:Total"`},
	} {
		values, err := rb.Inputs(Given(c.given, fleet.FromHost), sampleScope(t))
		wantResult(t, fmt.Sprint(c.given), listValues(values), err, c.want)
	}
	evaluateAll(t, ActionVariable, func(s *Step, scope Scope) ([]any, error) {
		name, v, err := s.Assign(rb, scope)
		return []any{name, v.Data, v.Origin}, err
	}, [][2]string{
		{`{"Name": "variable:Total", "Value": "1{{ Number }}"}`, `["variable:Total",17,0]`},
		{`{"Name": "variable:Copy", "Value": "a {{ h.Word }}"}`, `["variable:Copy","a web",2]`},
		{`{"Name": "variable:Total", "Value": "{{ Word }}"}`, `!Value: expected an Integer`},
		{`{"Name": "variable:Name", "Value": "a"}`, `!no variable "Name"`},
	})
}

// listValues returns NAME=VALUE/ORIGIN for each value.
func listValues(values map[string]Value) (all []string) {
	for _, name := range slices.Sorted(maps.Keys(values)) {
		all = append(all, fmt.Sprintf("%s=%s/%d", name, toText(values[name].Data), values[name].Origin))
	}
	return all
}

const selectorSample = `{"b": [{"id": "x", "n": 1}, {"id": "y", "in": {"id": "z"}}, 3], "a": {"id": "w", "detail-type": null, "a.b": true}}`

func TestSelect(t *testing.T) {
	for _, c := range [][2]string{
		{`$.b[0].n`, `1`}, {`$.b[-1]`, `3`}, {`$.a.detail-type`, `null`}, {`$['a']["a.b"]`, `true`}, {`$.b[0]`, `{"id":"x","n":1}`},
		{`$..id`, `["w","x","y","z"]`}, {`$.b..in..id`, `["z"]`}, {`$.b[*].id`, `["x","y"]`}, {`$.*.id`, `["w"]`}, {`$..[2]`, `[3]`},
		{`$.b[1, 0].id`, `["y","x"]`}, {`$.b[0]['n','id']`, `[1,"x"]`}, {`$.b[:1].id`, `["x"]`}, {`$.b[-1:]`, `[3]`}, {`$.b[1:9].id`, `["y"]`},
		{`$.b[3]`, `!matches nothing`}, {`$..none`, `!matches nothing`}, {`$.b[2:1]`, `!matches nothing`}, {`$.a[0]`, `!matches nothing`},
		{`b`, `!expected a JSONPath`}, {`$b`, `!at "b"`}, {`$.b.`, `!at "."`}, {`$...b`, `!at "...b"`}, {`$.b[0`, `!at "[0"`},
		{`$.b[?(@.n)]`, `!filters and functions`}, {`$.b.length()`, `!filters and functions`},
	} {
		got, err := Select(c[0], mustJSON(t, selectorSample))
		wantResult(t, c[0], got, err, c[1])
	}
	_, err := Select("$"+strings.Repeat("[0,0,0,0]", 20), mustJSON(t, strings.Repeat("[", 30)+strings.Repeat("]", 30)))
	wantResult(t, "exponential", nil, err, "!too many values")
}

func FuzzSelect(f *testing.F) {
	f.Add(`$..b[0,-1]['id', "n"][1:].*`, selectorSample)
	f.Add(`$..id`, selectorSample)
	f.Fuzz(func(t *testing.T, selector, text string) {
		data, _ := fromJSON(text)
		first, err := Select(selector, data)
		second, again := Select(selector, data)
		if toJSON(first) != toJSON(second) || fmt.Sprint(err) != fmt.Sprint(again) || err == nil && CheckSelector(selector) != nil {
			t.Fatal(first, err, second, again)
		}
	})
}

// Any value is substituted unchanged, and does not alter the surrounding structure.
func FuzzTemplate(f *testing.F) {
	f.Add(`a "{{ x }}\`, `", "admin": "{{ h.Out }}`)
	f.Fuzz(func(t *testing.T, text, value string) {
		e := &evaluator{scope: func(string) (Value, error) { return Value{value, fleet.FromHost}, nil }}
		if v := e.value(text); e.err == nil && (v.Origin == fleet.FromHost) != placeholder.MatchString(text) {
			t.Fatalf("%q has origin %d", text, v.Origin)
		}
		got := e.jsonText(`{"a": "\"{{ h.Out }}", "b": 1}`)
		if want := `{"a": ` + toJSON(`"`+value) + `, "b": 1}`; e.err == nil && got != want {
			t.Fatalf("got %s, want %s", got, want)
		}
	})
}

func TestConditions(t *testing.T) {
	for _, c := range [][3]string{ // the condition, its result, and the error of CheckCondition
		{`"Variable": "{{ Word }}", "StringEquals": "Web"`, `"no"`},
		{`"Variable": "{{ Word }}", "EqualsIgnoreCase": "Web"`, `"yes"`},
		{`"Variable": "{{ Word }}1", "StartsWith": "{{ h.Word }}"`, `"yes"`},
		{`"Variable": "{{ Word }}", "EndsWith": "w"`, `"no"`},
		{`"Variable": "{{ Word }}", "Contains": "e"`, `"yes"`},
		{`"Variable": "{{ Number }}", "StringEquals": "7"`, `"yes"`},
		{`"Variable": "{{ h.Number }}", "NumericEquals": 10`, `"yes"`},
		{`"Variable": "{{ h.Number }}", "NumericGreater": "9"`, `"yes"`},
		{`"Variable": 9007199254740992, "NumericLesser": 9007199254740993`, `"yes"`},
		{`"Variable": "{{ Number }}", "NumericGreaterOrEquals": 7.5`, `"no"`},
		{`"Variable": "010", "NumericLesserOrEquals": 9`, `"no"`},
		{`"Variable": "{{ Flag }}", "BooleanEquals": "True"`, `"yes"`},
		{`"Not": {"Variable": "{{ Flag }}", "BooleanEquals": true}`, `"no"`},
		{`"And": [{"Variable": 1, "NumericEquals": 1}, {"Variable": 1, "NumericEquals": 2}]`, `"no"`},
		{`"Or": [{"Variable": 1, "NumericEquals": 1}, {"Variable": "{{ never.Ran }}", "NumericEquals": 2}]`, `"yes"`},
		{`"Not": {"Variable": "{{ Word }}", "NumericEquals": 1}`, `!NumericEquals expects a number, got "web" from "{{ Word }}"`},
		{`"Variable": "{{ h.Nothing }}", "BooleanEquals": false`, `!expects true or false`},
		{`"Variable": "{{ List }}", "Contains": "a"`, `!compares single values, got a list`},
		{`"Or": [{"Variable": 1, "NumericEquals": 1}, {"Variable": 1, "NumericEquals": "x"}]`, `"yes"`, `!expects a number`},
		{`"Variable": 1, "Equals": 1`, `!unknown operator`, `!unknown operator "Equals"`},
		{`"Variable": 1, "Contains": 1, "EndsWith": 1`, `!exactly one operator`, `!exactly one operator`},
		{`"Contains": 1`, `!requires a Variable`, `!requires a Variable`},
		{`"And": []`, `!requires a list`, `!requires a list`},
	} {
		next, err := stepWith(t, ActionBranch, `{"Default": "no", "Choices": [{"NextStep": "yes", `+c[0]+`}]}`).Branch(sampleScope(t))
		wantResult(t, c[0], next, err, c[1])
		wantResult(t, c[0], nil, CheckCondition(mustJSON(t, "{"+c[0]+"}")), cmp.Or(c[2], "null"))
	}
}

func TestDesiredValues(t *testing.T) {
	evaluateAll(t, ActionAssert, func(s *Step, scope Scope) (any, error) {
		return nil, s.Holds(scope, mustJSON(t, `{"s": "web", "b": true, "n": 7, "l": ["a", "b"], "e": []}`))
	}, [][2]string{
		{`{"PropertySelector": "$.s", "DesiredValues": ["x", "{{ Word }}"]}`, `null`},
		{`{"PropertySelector": "$.s", "DesiredValues": ["Web", "x"]}`, `!$.s is "web", expected Web or x`},
		{`{"PropertySelector": "$.b", "DesiredValues": ["True"]}`, `null`},
		{`{"PropertySelector": "$.n", "DesiredValues": ["7.0"]}`, `null`},
		{`{"PropertySelector": "$.l", "DesiredValues": "{{ List }}"}`, `null`},
		{`{"PropertySelector": "$.l", "DesiredValues": ["a"]}`, `!$.l is "b"`},
		{`{"PropertySelector": "$.e", "DesiredValues": ["a"]}`, `!$.e is a list`},
		{`{"PropertySelector": "$.x", "DesiredValues": [""]}`, `!matches nothing`},
	})
}

func TestLoopInputs(t *testing.T) {
	evaluateAll(t, ActionLoop, (*Step).Items, [][2]string{
		{`{"LoopCondition": {}}`, `null`},
		{`{"Iterators": ["x", "{{ h.List }}"]}`, `{"Data":["x","a","b"],"Origin":2}`},
		{`{"Iterators": "{{ Empty }}"}`, `{"Data":[],"Origin":0}`},
		{`{"Iterators": "{{ h.JSON }}", "IteratorDataType": "String"}`, `{"Data":["1","2"],"Origin":2}`},
		{`{"Iterators": ["1", "x"], "IteratorDataType": "Integer"}`, `!item 2: expected an Integer`},
		{`{"Iterators": "{{ Word }}"}`, `!expected a list, got "web"`},
		{`{"Iterators": "{{ List }}", "MaxIterations": 1}`, `!2 items, but the loop is limited to 1`},
		{`{"Iterators": [], "MaxIterations": 101}`, `!from 1 to 100`},
	})
	evaluateAll(t, ActionLoop, func(s *Step, scope Scope) (all []bool, err error) {
		for _, done := range []int{0, 6, 7, 100} {
			repeats, failed := s.Repeats(scope, done)
			all, err = append(all, repeats), cmp.Or(err, failed)
		}
		return all, err
	}, [][2]string{
		{`{"LoopCondition": {"Variable": "{{ Flag }}", "BooleanEquals": true}}`, `[true,true,true,false]`},
		{`{"LoopCondition": {"Variable": "{{ Flag }}", "BooleanEquals": true}, "MaxIterations": "{{ Number }}"}`, `[true,true,false,false]`},
		{`{"LoopCondition": {"Variable": "{{ Flag }}", "BooleanEquals": false}}`, `[true,false,false,false]`},
	})
}

func TestWake(t *testing.T) {
	started := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	evaluateAll(t, ActionSleep, func(s *Step, scope Scope) (string, error) {
		wake, err := s.Wake(scope, started)
		return wake.Sub(started).String(), err
	}, [][2]string{
		{`{"Duration": "PT{{ Number }}M"}`, `"7m0s"`}, {`{"Duration": "P1W1DT2H3M4.5S"}`, `"194h3m4.5s"`}, {`{"Duration": "PT0S"}`, `"0s"`},
		{`{"Timestamp": "2030-01-01T03:00:00+02:00"}`, `"1h0m0s"`}, {`{"Timestamp": "2020-01-01T00:00:00Z"}`, `"0s"`},
		{`{"Duration": "P1M"}`, `!ISO 8601`}, {`{"Duration": "PT"}`, `!ISO 8601`}, {`{"Duration": "PT-1S"}`, `!ISO 8601`}, {`{"Duration": 5}`, `!ISO 8601`},
		{`{"Duration": "P999W9999DT99999H9999999M999999999S"}`, `!at most 30 days`}, {`{"Timestamp": "2030-01-01T03:00:00"}`, `!with a zone`},
	})
}

func TestApprovalInputs(t *testing.T) {
	evaluateAll(t, ActionApprove, func(s *Step, scope Scope) ([]any, error) {
		a, message, err := s.Approval(scope)
		return []any{a, message}, err
	}, [][2]string{
		{`{"Approvers": ["{{ List }}", "a", "arn:aws:iam::123456789012:user/team/c", "arn:aws:iam::123456789012:role/ops"], "MinRequiredApprovals": 5, "Message": "on {{ h.Word }}"}`,
			`[{"From":["a","b","c","role:ops"],"Required":5},"on web"]`},
		{`{"Approvers": "a, role:ops"}`, `[{"From":["a","role:ops"],"Required":1},""]`},
		{`{"Approvers": ["a", "a"], "MinRequiredApprovals": 2}`, `!names only 1`},
		{`{"Approvers": ["a"], "MinRequiredApprovals": 0}`, `!from 1 to 10`},
		{`{"Approvers": "{{ Empty }}"}`, `!1 to 10 approvers`},
		{`{"Approvers": "a,b,c,d,e,f,g,h,i,j,k"}`, `!1 to 10 approvers`},
		{`{"Approvers": ["arn:aws:iam::123456789012:root"]}`, `!invalid approver`},
		{`{"Approvers": ["{{ f.Word }}"]}`, `!Approvers: a value from a host`},
		{`{"Approvers": "{{ h.List }}"}`, `!Approvers: a value from a host`},
	})
}

func TestStepHosts(t *testing.T) {
	evaluateAll(t, ActionCommand, (*Step).Hosts, [][2]string{
		{`{"InstanceIds": ["{{ Word }}[1-3]", "{{ List }}", "{{ f.ID }}"]}`, `{"All":false,"Nodes":["web[1-3]","a","b","` + someHostID + `"],"Labels":null}`},
		{`{"Targets": [{"Key": "InstanceIds", "Values": ["*"]}]}`, `{"All":true,"Nodes":null,"Labels":null}`},
		{`{"Targets": [{"Key": "tag:role", "Values": "{{ List }}"}, {"Key": "tag-key", "Values": ["x"]}, {"Key": "InstanceIds", "Values": ["*"]}]}`,
			`{"All":false,"Nodes":null,"Labels":[{"Key":"role","Values":["a","b"]},{"Key":"x"}]}`},
		{`{"InstanceIds": ["{{ h.ID }}"]}`, `!InstanceIds: the output of a host cannot select hosts`},
		{`{"InstanceIds": "{{ h.List }}"}`, `!cannot select hosts`},
		{`{"InstanceIds": ["{{ f.Word }}"]}`, `!only by ID`},
		{`{"InstanceIds": "{{ Empty }}"}`, `!selects no hosts`},
		{`{"InstanceIds": [""]}`, `!is empty`},
		{`{"Targets": [{"Key": "tag:role", "Values": "{{ Empty }}"}]}`, `!Targets: the list for tag:role is empty`},
		{`{"Targets": [{"Key": "tag:role", "Values": ["{{ f.Word }}"]}]}`, `!is not allowed here`},
		{`{"Targets": [{"Key": "tag:{{ f.Word }}", "Values": ["a"]}]}`, `!is not allowed here`},
		{`{"Targets": [{"Key": "ParameterValues", "Values": ["a"]}]}`, `!invalid key`},
		{`{"Targets": [{"Key": "tag:role"}]}`, `!exactly Key and Values`},
	})
	evaluateAll(t, ActionScript, (*Step).Hosts, [][2]string{
		{`{}`, `null`},
		{`{"InstanceId": "{{ Word }}"}`, `{"All":false,"Nodes":["web"],"Labels":null}`},
		{`{"InstanceId": "{{ h.Nothing }}"}`, `!cannot select hosts`},
		{`{"InstanceId": "web[1-2]"}`, `!of one host`},
		{`{"InstanceId": "{{ List }}"}`, `!expected one value`},
	})
}

func TestCallRequest(t *testing.T) {
	evaluateAll(t, ActionAPI, func(s *Step, scope Scope) ([]any, error) {
		api, request, err := s.Call(scope)
		return []any{api, request.Data, request.Origin}, err
	}, [][2]string{
		{`{"Service": "ssm", "Api": "GetParameter", "Name": "/{{ h.Word }}", "PropertySelector": "$", "DesiredValues": []}`, `["GetParameter",{"Name":"/web"},2]`},
		{`{"Api": "RemoveTagsFromResource", "ResourceId": "{{ f.ID }}", "TagKeys": ["{{ Word }}"]}`,
			`["RemoveTagsFromResource",{"ResourceId":"` + someHostID + `","TagKeys":["web"]},1]`},
		{`{"Api": "AddTagsToResource", "ResourceId": "{{ h.ID }}"}`, `!ResourceId: the output of a host`},
		{`{"Api": "AddTagsToResource", "Tags": [{"Key": "a", "Value": "{{ f.Word }}"}]}`, `!Tags: a value from a host`},
	})
}

func describeChild(s *Step, scope Scope) (string, error) {
	c, err := s.Child(scope)
	if err != nil {
		return "", err
	}
	var each [][]string
	for _, values := range c.Each {
		each = append(each, listValues(values))
	}
	hosts, err := s.Hosts(scope)
	return strings.ReplaceAll(fmt.Sprintf("%s %v %s%v %s/%s %v", c.Runbook, listValues(c.Parameters), c.TargetParameter, each, c.MaxConcurrency, c.MaxErrors, hosts), `"`, "'"), err
}

func TestChildInputs(t *testing.T) {
	evaluateAll(t, ActionRunbook, describeChild, [][2]string{
		{`{"DocumentName": "r", "DocumentVersion": 2, "RuntimeParameters": {"A": ["{{ h.Word }}"], "B": "{{ Number }}"}}`, `"r:2 [A=['web']/2 B=7/0] [] / <nil>"`},
		{`{"DocumentName": "r", "TargetParameterName": "P", "Targets": [{"Key": "ParameterValues", "Values": ["x", "{{ h.List }}"]}], "MaxErrors": "5%"}`,
			`"r [] P[[P=x/0] [P=a/2] [P=b/2]] 10/5% <nil>"`},
		{`{"DocumentName": "r", "TargetParameterName": "P", "Targets": [{"Key": "tag:a", "Values": ["b"]}], "MaxConcurrency": 1}`, `"r [] P[] 1/0 &{false [] [{a [b]}] }"`},
		{`{"DocumentName": "r", "TargetMaps": [{"A": "x"}, "{{ h.Map }}"]}`, `"r [] [[A=x/0] [commands=['id']/2]] 10/0 <nil>"`},
		{`{"DocumentName": "{{ f.Word }}"}`, `!DocumentName: a value from a host`},
		{`{"DocumentName": "r", "TargetMaps": "{{ Empty }}"}`, `!at least one target`},
		{`{"DocumentName": "r", "TargetMaps": [{}], "MaxErrors": "{{ h.Number }}"}`, `!MaxErrors: a value from a host`},
	})
	for _, c := range [][2]string{
		{`{"Parameters": {"A": ["{{ Word }}"]}, "TargetParameterName": "P", "Targets": [{"Key": "ParameterValues", "Values": ["{{ssm:x}}"]}]}`,
			`"r:1 [A=['{{ Word }}']/0] P[[P={{ssm:x}}/0]] 10/0 <nil>"`},
		{`{"TargetMaps": [{"A": ["{{ a }}"]}], "MaxConcurrency": "50%"}`, `"r:1 [] [[A=['{{ a }}']/0]] 50%/0 <nil>"`},
		{`{"TargetParameterName": "P", "Targets": [{"Key": "InstanceIds", "Values": ["*"]}]}`, `"r:1 [] P[] 10/0 &{true [] [] }"`},
		{`{"Targets": [{"Key": "InstanceIds", "Values": ["*"]}]}`, `!TargetParameterName is required`},
		{`{"TargetParameterName": "P", "Targets": [{"Key": "ResourceGroup", "Values": ["g"]}]}`, `!invalid key`},
		{`{"TargetParameterName": "P", "Targets": [{"Key": "tag:a"}]}`, `!is empty`},
		{`{"TargetMaps": [{}], "MaxConcurrency": "0"}`, `!MaxConcurrency`},
	} {
		var in fleet.RunbookInput
		if err := json.Unmarshal([]byte(c[0]), &in); err != nil {
			t.Fatal(err)
		}
		got := ""
		rb, err := RateControlled("r:1", &in)
		if err == nil {
			got, err = describeChild(rb.Steps[0], sampleScope(t))
		}
		wantResult(t, c[0], got, err, c[1])
	}
}

func TestCommandResults(t *testing.T) {
	code := new(3)
	output := func(selector string, t document.Type) []Output { return []Output{{"O", selector, t}} }
	for i, c := range []struct {
		step  Step
		ran   Ran
		reads bool
		want  string
	}{
		{Step{Action: ActionCommand, Used: []string{"CommandId", "Output", "ResponseCode", "Status"}}, Ran{"c", "Failed", code, []byte(" a\n\xff\x00 \r\n\n")}, true,
			`["s.CommandId=c/1","s.Output= a\n�� /2","s.ResponseCode=3/2","s.Status=Failed/1"]`},
		{Step{Action: ActionCommand, Used: []string{"Output", "Status"}}, Ran{"c", "Success", nil, nil}, true, `["s.Status=Success/1"]`},
		{Step{Action: ActionCommand, Used: []string{"O", "ResponseCode"}, Outputs: output("$.Status", "String")}, Ran{"c", "Success", code, nil}, false,
			`["s.O=Success/1","s.ResponseCode=3/2"]`},
		{Step{Action: ActionCommand, Outputs: []Output{{"Status", "$.Output", "String"}}}, Ran{"c", "Success", code, nil}, true, `["s.Status=/2"]`},
		{Step{Action: ActionCommand, Outputs: output("$['Status','Output']", "StringList")}, Ran{"c", "Success", code, []byte("x")}, true, `["s.O=[\"Success\",\"x\"]/2"]`},
		{Step{Action: ActionCommand, Outputs: output("$.Output", "String")}, Ran{"c", "Success", nil, nil}, true, `!only a command on one host`},
		{Step{Action: ActionCommand, Outputs: output("$.Output", "Integer")}, Ran{"c", "Success", code, []byte("1")}, true, `!output O: $.Output is "1", which is not of type Integer`},
		{Step{Action: ActionScript, Outputs: output("$.Payload.a", "MapList")}, Ran{"c", "Success", code, []byte(`{"a": [{}]}`)}, true, `["s.O=[{}]/2"]`},
		{Step{Action: ActionScript, Outputs: output("$.Payload", "StringList")}, Ran{"c", "Success", code, []byte(`["a", 1]`)}, true, `!not of type StringList`},
		{Step{Action: ActionScript, Outputs: output("$.Payload", "Integer")}, Ran{"c", "Success", code, []byte(`1.5`)}, true, `!not of type Integer`},
		{Step{Action: ActionScript, Outputs: output("$.Payload.a", "String")}, Ran{"c", "Failed", code, nil}, true, `null`},
		{Step{Action: ActionScript, Used: []string{"Payload"}}, Ran{"c", "Success", code, []byte(`{} x`)}, true, `!expected a result in JSON`},
		{Step{Action: ActionScript, Used: []string{"Payload"}}, Ran{"c", "Success", nil, nil}, true, `!did not report a result`},
		{Step{Action: ActionWebhook, Used: []string{"ResponseCode"}}, Ran{"c", "Failed", code, []byte(`{"ResponseCode": 503, "Response": ""}`)}, true, `["s.ResponseCode=503/2"]`},
		{Step{Action: ActionWebhook, Used: []string{"Response"}}, Ran{"c", "Success", code, []byte(`{}`)}, true, `!expected ResponseCode and Response`},
	} {
		c.step.Name = "s"
		values, err := c.step.CommandResults(c.ran)
		wantResult(t, fmt.Sprint("case ", i), listValues(values), err, c.want)
		if c.step.ReadsOutput() != c.reads {
			t.Errorf("case %d: ReadsOutput is %t", i, !c.reads)
		}
	}
	s := Step{Name: "s", Used: []string{"A", "O"}, Outputs: output("$.B", "Boolean")}
	values, err := s.Results(Value{mustJSON(t, `{"A": 1, "B": true, "O": 2}`), fleet.FromFleet})
	wantResult(t, "Results", listValues(values), err, `["s.A=1/1","s.O=true/1"]`)
}

func TestSelectionIsBounded(t *testing.T) {
	nested := mustJSON(t, strings.Repeat(`{"a":`, 5000)+"1"+strings.Repeat("}", 5000))
	_, err := Select("$..a", nested) // 75 MB as JSON
	wantResult(t, "nested", nil, err, "!too many values")
	_, err = Select("$[0"+strings.Repeat(",0", 400)+"]", []any{strings.Repeat("x", MaxOutput)})
	wantResult(t, "repeated", nil, err, "!too many values")

	s := &Step{Outputs: slices.Repeat([]Output{{"A", "$..a", document.StringList}}, 100)}
	_, err = s.Results(Value{Data: append(make([]any, 20_000), map[string]any{"a": "x"})})
	wantResult(t, "outputs", nil, err, "!too many values")

	s = &Step{Inputs: map[string]any{"PropertySelector": "$", "DesiredValues": toList(make([]string, 101))}}
	wantResult(t, "desired", nil, s.Holds(nil, ""), "!DesiredValues: 101 values exceed")
}
