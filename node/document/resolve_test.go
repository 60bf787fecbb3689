package document

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
)

func TestParameterValues(t *testing.T) {
	tests := []struct {
		name      string
		parameter string
		given     []string // nil: not given
		want      any      // nil if an error is expected
	}{
		{"text", `{"type":"String"}`, []string{"a b"}, "a b"},
		{"empty text", `{"type":"String"}`, []string{""}, ""},
		{"no text", `{"type":"String"}`, []string{}, nil},
		{"needed", `{"type":"String"}`, nil, nil},
		{"default", `{"type":"String","default":"d"}`, nil, "d"},
		{"default of a number", `{"type":"String","default":5}`, nil, "5"},
		{"empty default despite a pattern", `{"type":"String","default":"","allowedPattern":"a+"}`, nil, ""},
		{"empty value despite a pattern", `{"type":"String","default":"","allowedPattern":"a+"}`, []string{""}, nil},
		{"NUL", `{"type":"String"}`, []string{"a\x00"}, nil},
		{"not UTF-8", `{"type":"String"}`, []string{"\xff"}, nil},
		{"list", `{"type":"StringList"}`, []string{"a", "b"}, []any{"a", "b"}},
		{"empty list", `{"type":"StringList"}`, []string{}, []any{}},
		{"list default", `{"type":"StringList","default":["x",1]}`, nil, []any{"x", "1"}},
		{"too few", `{"type":"StringList","minItems":2}`, []string{"a"}, nil},
		{"too many", `{"type":"StringList","maxItems":1}`, []string{"a", "b"}, nil},
		{"none allowed", `{"type":"StringList","maxItems":0}`, []string{"a"}, nil},
		{"true", `{"type":"Boolean"}`, []string{"true"}, true},
		{"as Python writes it", `{"type":"Boolean"}`, []string{"True"}, true},
		{"yes", `{"type":"Boolean"}`, []string{"yes"}, nil},
		{"default of the store", `{"type":"String","default":"{{ ssm:/x }}","allowedPattern":"/x,"}`, nil, "/x,"},
		{"default of the store that is not allowed", `{"type":"String","default":"{{ ssm:/x }}","allowedPattern":"[a-z]+"}`, nil, nil},
		{"number", `{"type":"Integer"}`, []string{"-12"}, int64(-12)},
		{"number with a tail", `{"type":"Integer"}`, []string{"12;id"}, nil},
		{"number too large", `{"type":"Integer"}`, []string{"9223372036854775808"}, nil},
		{"map", `{"type":"StringMap"}`, []string{`{"a":"b"}`}, map[string]any{"a": "b"}},
		{"map that is a list", `{"type":"StringMap"}`, []string{`["a"]`}, nil},
		{"map with a key twice", `{"type":"StringMap"}`, []string{`{"a":"b","a":"c"}`}, nil},
		{"maps", `{"type":"MapList"}`, []string{`{"a":1}`, `{}`}, []any{map[string]any{"a": int64(1)}, map[string]any{}}},
		{"maps that are texts", `{"type":"MapList"}`, []string{`"a"`}, nil},
		{"characters, not bytes", `{"type":"String","maxChars":2}`, []string{"äö"}, "äö"},
		{"too long", `{"type":"String","maxChars":2}`, []string{"äöü"}, nil},
		{"too short", `{"type":"String","minChars":2}`, []string{"a"}, nil},
		{"element too long", `{"type":"StringList","maxChars":1}`, []string{"a", "bb"}, nil},
		{"allowed", `{"type":"String","allowedValues":["a","b"]}`, []string{"b"}, "b"},
		{"other case", `{"type":"String","allowedValues":["a","b"]}`, []string{"B"}, nil},
		{"allowed number", `{"type":"Integer","allowedValues":[1,2]}`, []string{"2"}, int64(2)},
		{"number that is not allowed", `{"type":"Integer","allowedValues":[1,2]}`, []string{"3"}, nil},
		{"the whole matches", `{"type":"String","allowedPattern":"[a-z]+"}`, []string{"abc"}, "abc"},
		{"only a part matches", `{"type":"String","allowedPattern":"[a-z]+"}`, []string{"abc; rm -rf /"}, nil},
		{"a line matches", `{"type":"String","allowedPattern":"[a-z]+"}`, []string{"abc\nid"}, nil},
		{"one of two patterns matches", `{"type":"String","allowedPattern":"(a)|(b)"}`, []string{"bx"}, nil},
		{"an element does not match", `{"type":"StringList","allowedPattern":"[a-z]+"}`, []string{"a", "1"}, nil},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			d := parse(t, withInputs(test.parameter, `{"value":"{{ p }}"}`))
			given := map[string][]string{}
			if test.given != nil {
				given["p"] = test.given
			}
			steps, _, err := Resolve(d, given, stored)
			if test.want == nil {
				var e *fleet.Error
				if err == nil || !asError(err, &e) || e.Code != codeParameters {
					t.Errorf("got %v, want code %s", err, codeParameters)
				}
				for _, v := range test.given {
					if len(v) > 2 && err != nil && strings.Contains(err.Error(), v) {
						t.Errorf("the error %q shows the value", err)
					}
				}
				return
			}
			if err != nil || !reflect.DeepEqual(steps[0].Inputs["value"], test.want) {
				t.Errorf("got %#v, %v, want %#v", steps, err, test.want)
			}
		})
	}
}

// nasty lists values that a shell, template or JSON parser could interpret as syntax.
var nasty = []string{
	"", " ", `"; rm -rf / #`, "'; id; '", "$(id)", "`id`", "$HOME", "${SSM_p}", "$$", "$1", "\\", "\\n", "a\nb", "\r\n",
	"{{ p }}", "{{p}}", "{{ other }}", "{{ssm:/prod/key}}", "{{ssm-secure:key}}", "%s%n", "*", "?", "~", "!!", "-rf", "--", "é𝄞\u202e",
	"\x01\x1b[31m", `{"a":1}`, "[1]", "null", "true", "&&", "|", ">/etc/passwd", "\t", strings.Repeat("x", 5000),
}

func TestValuesBecomeScriptVariables(t *testing.T) {
	for _, declared := range []string{`{"type":"String"}`, `{"type":"String","interpolationType":"ENV_VAR"}`} {
		for _, inputs := range []string{
			`{"runCommand":["echo \"{{ p }}\" {{p}} {{ q }}"]}`, `{"runCommand":"echo \"{{ p }}\" {{p}} {{ q }}"}`,
		} {
			d := parse(t, withInputs(declared, inputs))
			for _, value := range nasty {
				steps, env, err := Resolve(d, map[string][]string{"p": {value}}, nil)
				if err != nil {
					t.Fatalf("%q: %v", value, err)
				}
				script, _ := Strings(steps[0].Inputs["runCommand"])
				want := `echo "${SSM_p}" ${SSM_p} {{ q }}`
				if !strings.ContainsFunc(value, isUnsafeRune) {
					want = fmt.Sprintf(`echo "%s" %s {{ q }}`, value, value)
				}
				if !slices.Equal(script, []string{want}) {
					t.Errorf("%q: script %q, want %q", value, script, want)
				}
				if want := []string{"SSM_p=" + value}; !slices.Equal(env, want) {
					t.Errorf("%q: environment %q", value, env)
				}
			}
		}
	}
}

// Where a shell would not expand a variable, or would execute it, a value must be safe as text
// or the command is rejected.
func TestShellContexts(t *testing.T) {
	tests := []struct {
		script string // with {{ p }}
		want   string // result for the value "a b;id": "variable", or part of the error
	}{
		{`echo {{ p }}`, "variable"},
		{`echo "x {{ p }} y"`, "variable"},
		{`x={{ p }}; export Y="{{ p }}"`, "variable"},
		{"cat <<END\n{{ p }}\nEND", "variable"},
		{"cat > /tmp/{{ p }} <<< \"{{ p }}\"", "variable"},
		{`echo "$(cat "{{ p }}")"`, "variable"},
		{`if [ "{{ p }}" = a ]; then echo yes; fi`, "variable"},
		{`case {{ p }} in a) echo a;; {{ p }}) echo b;; esac`, "variable"},
		{`for i in {{ p }}; do echo $i; done`, "variable"},
		{`[[ {{ p }} == a ]] && true # {{ p }}`, "variable"},
		{`bash /opt/x.sh "{{ p }}"`, "variable"},
		{`ssh "{{ p }}" uptime`, "argument of ssh"},
		{`echo '{{ p }}' | sh`, "single quotes"},
		{`x='{{ p }}'; eval "$x"`, "single quotes"},
		{`sudo -u app bash -c 'echo {{ p }}'`, "single quotes"},
		{`mysql -e 'select {{ p }}'`, "single quotes"},
		{`trap 'rm {{ p }}' EXIT`, "single quotes"},
		{`'{{ p }}' x`, "single quotes"},
		{`[[ 1 -lt '{{ p }}' ]]`, "single quotes"},
		{`echo ${x:-'{{ p }}'}`, "single quotes"},
		{`echo "CORP\{{ p }}"`, "after a backslash"},
		{`echo "CORP\\{{ p }}"`, "variable"},
		{`echo $'{{ p }}'`, "single quotes"},
		{"cat <<'END'\n{{ p }}\nEND", "here-document"},
		{"cat <<\\END\n{{ p }}\nEND", "here-document"},
		{`awk 'BEGIN { print "{{ p }}" }'`, "single quotes"},
		{`awk "BEGIN { print \"{{ p }}\" }"`, "argument of awk"},
		{`sudo -u app bash -lc "{{ p }}"`, "argument of bash"},
		{`eval "{{ p }}"`, "argument of eval"},
		{"python3 - <<END\nprint('{{ p }}')\nEND", "input of python3"},
		{`echo $(( {{ p }} + 1 ))`, "arithmetic"},
		{`[[ 1 -lt {{ p }} ]]`, "comparison"},
		{`{{ p }}`, "position of a command name"},
		{`{{ p }}=1`, "does not expand variables"},
		{"#!/usr/bin/env python3\nprint('{{ p }}')", "script for python3"},
		{"#!/bin/bash\necho {{ p }}", "variable"},
		{`echo "{{ p }}`, "cannot be parsed"},
	}
	for _, test := range tests {
		t.Run(test.script, func(t *testing.T) {
			quoted, _ := json.Marshal(strings.Split(test.script, "\n"))
			d := parse(t, withInputs(`{"type":"String"}`, `{"runCommand":`+string(quoted)+`}`))
			steps, _, err := Resolve(d, map[string][]string{"p": {"a b;id"}}, nil)
			if test.want == "variable" {
				script, _ := Strings(steps[0].Inputs["runCommand"])
				if want := strings.ReplaceAll(test.script, "{{ p }}", "${SSM_p}"); err != nil || strings.Join(script, "\n") != want {
					t.Errorf("got %q, %v, want %q", script, err, want)
				}
			} else if err == nil || !strings.Contains(err.Error(), test.want) || strings.Contains(err.Error(), "a b;id") {
				t.Errorf("got %v, want a refusal with %q", err, test.want)
			}
			// A value without special characters is always inserted as text.
			steps, _, err = Resolve(d, map[string][]string{"p": {"/a-b_c.d:e@f%g+h=i,9é"}}, nil)
			if err != nil {
				t.Fatal(err)
			}
			script, _ := Strings(steps[0].Inputs["runCommand"])
			if want := strings.ReplaceAll(test.script, "{{ p }}", "/a-b_c.d:e@f%g+h=i,9é"); strings.Join(script, "\n") != want {
				t.Errorf("got %q, want %q", script, want)
			}
		})
	}
}

func TestPowerShellContexts(t *testing.T) {
	for script, refused := range map[string]bool{
		`Write-Output "{{ p }}" {{ p }}`: false, "Write-Output 'it''s' `' {{ p }}": false, `Write-Output '$x {{ p }}'`: true,
		`iex 'x {{ p }}'`: true, `& '{{ p }}'`: true, `Write-Output 'it''s {{ p }}'`: true,
		"$x = @\"\n'{{ p }}'\n\"@": false, "$x = @'\n{{ p }}\n'@": true, "# it's\nWrite-Output {{ p }}": false, "<# ' #> {{ p }}": false,
		"Write-Output \"`\"'{{ p }}'\"": false,
	} {
		quoted, _ := json.Marshal(script)
		d := parse(t, strings.Replace(withInputs(`{"type":"String"}`, `{"runCommand":`+string(quoted)+`}`), "runShellScript", "runPowerShellScript", 1))
		steps, _, err := Resolve(d, map[string][]string{"p": {"a b;id"}}, nil)
		if refused {
			if err == nil || !strings.Contains(err.Error(), "single quotes") {
				t.Errorf("%q: %v, want a refusal", script, err)
			}
			continue
		}
		if err != nil || steps[0].Inputs["runCommand"] != strings.ReplaceAll(script, "{{ p }}", "${env:SSM_p}") {
			t.Errorf("%q: %v, %v", script, steps, err)
		}
	}
}

// Values from the document itself are trusted and inserted as text, as in SSM.
func TestDocumentValuesAreInsertedAsText(t *testing.T) {
	for _, declared := range []string{`{"type":"String","default":"a 'b'"}`, `{"type":"String","allowedValues":["x","a 'b'"]}`} {
		d := parse(t, withInputs(declared, `{"runCommand":["echo \"{{ p }}\" 'c'{{ p }}"]}`))
		steps, _, err := Resolve(d, map[string][]string{"p": {"a 'b'"}}, nil)
		if script, _ := Strings(steps[0].Inputs["runCommand"]); err != nil || !slices.Equal(script, []string{`echo "a 'b'" 'c'a 'b'`}) {
			t.Errorf("%s: %q, %v", declared, script, err)
		}
	}
}

func TestResolve(t *testing.T) {
	tests := []struct {
		name      string
		parameter string
		inputs    string
		given     []string
		want      map[string]any
		env       []string
	}{
		{"text when asked for", `{"type":"String","interpolationType":"text"}`, `{"runCommand":["echo {{ p }}"]}`, []string{"a; id"},
			map[string]any{"runCommand": []any{"echo a; id"}}, nil},
		{"one pass", `{"type":"String","interpolationType":"text"}`, `{"runCommand":["{{ p }} {{p}}"]}`, []string{"{{ p }}"},
			map[string]any{"runCommand": []any{"{{ p }} {{ p }}"}}, nil},
		{"dollars stay", `{"type":"String","interpolationType":"text"}`, `{"runCommand":["x {{ p }} $$"]}`, []string{"$$ $1 ${0}"},
			map[string]any{"runCommand": []any{"x $$ $1 ${0} $$"}}, nil},
		{"a list is the script", `{"type":"StringList"}`, `{"runCommand":"{{ p }}"}`, []string{"a", "b"},
			map[string]any{"runCommand": []any{"a", "b"}}, nil},
		{"a list in a list", `{"type":"StringList"}`, `{"runCommand":["set -e","{{ p }}"]}`, []string{"a", "b"},
			map[string]any{"runCommand": []any{"set -e", []any{"a", "b"}}}, nil},
		{"a list in a text is a variable", `{"type":"StringList"}`, `{"runCommand":["echo {{ p }}"]}`, []string{`a"`, "<b>"},
			map[string]any{"runCommand": []any{"echo ${SSM_p}"}}, []string{`SSM_p=["a\"","<b>"]`}},
		{"a number is text", `{"type":"Integer"}`, `{"runCommand":["sleep {{ p }}","{{ p }}"]}`, []string{"7"},
			map[string]any{"runCommand": []any{"sleep 7", "7"}}, nil},
		{"a boolean is text", `{"type":"Boolean"}`, `{"runCommand":["if {{p}}; then"]}`, []string{"true"},
			map[string]any{"runCommand": []any{"if true; then"}}, nil},
		{"other inputs get the value", `{"type":"String"}`, `{"workingDirectory":"{{ p }}","x":"/a/{{ p }}/b"}`, []string{"$d"},
			map[string]any{"workingDirectory": "$d", "x": "/a/$d/b"}, []string{"SSM_p=$d"}},
		{"typed values in other inputs", `{"type":"StringList"}`, `{"x":"{{ p }}","y":"is {{ p }}"}`, []string{"a", "b"},
			map[string]any{"x": []any{"a", "b"}, "y": `is ["a","b"]`}, nil},
		{"nested inputs", `{"type":"String"}`, `{"x":{"y":["{{ p }}",{"z":"{{ p }}"}],"{{ p }}":1}}`, []string{"v"},
			map[string]any{"x": map[string]any{"y": []any{"v", map[string]any{"z": "v"}}, "{{ p }}": int64(1)}}, []string{"SSM_p=v"}},
		{"templates of others stay", `{"type":"String"}`, `{"runCommand":["docker inspect -f '{{ .State }}' {{ other }} {{ global:DATE }} {{}}"]}`, []string{"v"},
			map[string]any{"runCommand": []any{"docker inspect -f '{{ .State }}' {{ other }} {{ global:DATE }} {{}}"}}, []string{"SSM_p=v"}},
		{"controls are taken out", `{"type":"String"}`, `{"onFailure":"{{ p }}","onSuccess":"exit","finallyStep":"true","x":1}`, []string{"exit"},
			map[string]any{"x": int64(1)}, []string{"SSM_p=exit"}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			d := parse(t, withInputs(test.parameter, test.inputs))
			steps, env, err := Resolve(d, map[string][]string{"p": test.given}, nil)
			if err != nil {
				t.Fatal(err)
			}
			if !reflect.DeepEqual(steps[0].Inputs, test.want) || !slices.Equal(env, test.env) {
				t.Errorf("got  %#v, %q\nwant %#v, %q", steps[0].Inputs, env, test.want, test.env)
			}
		})
	}
	d := parse(t, withInputs("", `{"onFailure":"{{ p }}","onSuccess":"exit","finallyStep":true}`))
	steps, _, err := Resolve(d, map[string][]string{"p": {"successAndExit"}}, nil)
	if err != nil || steps[0].OnFailure != FailureSuccess || steps[0].OnSuccess != SuccessExit || !steps[0].Finally {
		t.Errorf("controls: %+v, %v", steps, err)
	}
}

func TestResolveRefuses(t *testing.T) {
	tests := []struct {
		name   string
		inputs string
		given  string
		want   string
	}{
		{"stored, in single quotes", `{"runCommand":["echo '{{ssm:/a;b}}'"]}`, "x", "invalid parameter reference"},
		{"stored, not in the fleet", `{"x":{"y":["{{  ssm:missing }}"]}}`, "x", "missing"},
		{"secure reference", `{"tokenInfo":"{{ssm-secure:key}}"}`, "x", `does not include "key"`},
		{"control from a parameter", `{"onFailure":"{{ p }}"}`, "restart", "onFailure"},
		{"too long for a variable", `{"runCommand":["true"]}`, strings.Repeat("x", maxEnvValue+1), "environment variable"},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			d := parse(t, withInputs("", test.inputs))
			_, _, err := Resolve(d, map[string][]string{"p": {test.given}}, CarriedBy(nil))
			if fleet.KindOf(err) != fleet.Invalid || !strings.Contains(err.Error(), test.want) {
				t.Errorf("got %v, want %q", err, test.want)
			}
		})
	}
	// A reference inside a value is not expanded.
	d := parse(t, withInputs("", `{"x":"{{ p }}"}`))
	steps, _, err := Resolve(d, map[string][]string{"p": {"{{ssm:/prod/key}}"}}, nil)
	if err != nil || steps[0].Inputs["x"] != "{{ssm:/prod/key}}" {
		t.Errorf("a value that looks like a reference: %+v, %v", steps, err)
	}
}

// stored is a fake Find that returns "NAME," as the value of every parameter.
func stored(_, name string) ([]byte, error) { return []byte(name + ","), nil }

func TestStoredParameters(t *testing.T) {
	const line = `{{ssm:/a}} \"{{ ssm:/a:3 }}\" {{ ssm:/b:prod }}`
	d := parse(t, withInputs(`{"type":"String","default":""}`, `{"runCommand":["echo `+line+`"],"workingDirectory":"{{ssm:/b}} {{ q }}"}`))
	find := func(kind, name string) ([]byte, error) {
		if kind != Stored {
			t.Errorf("unexpected lookup of %s with kind %s", name, kind)
		}
		return []byte(map[string]string{"/a": "plain", "/a:3": "$(id) {{ssm:/b}}", "/b:prod": "x y", "/b": "'{{ p }}'"}[name]), nil
	}
	// A host can resolve the parameters that the client bound.
	bound, err := Bind(d, nil, find)
	if err != nil {
		t.Fatal(err)
	}
	steps, env, err := Resolve(d, bound, CarriedBy(bound))
	if err != nil {
		t.Fatal(err)
	}
	script, _ := Strings(steps[0].Inputs["runCommand"])
	if want := `echo plain "${SSM_ssm_3a_2fa_3a3}" ${SSM_ssm_3a_2fb_3aprod}`; !slices.Equal(script, []string{want}) {
		t.Errorf("script %q, want %q", script, want)
	}
	if want := []string{"SSM_p=", "SSM_ssm_3a_2fa_3a3=$(id) {{ssm:/b}}", "SSM_ssm_3a_2fb_3aprod=x y"}; !slices.Equal(env, want) {
		t.Errorf("environment %q, want %q", env, want)
	}
	if got, want := steps[0].Inputs["workingDirectory"], "'{{ p }}' {{ q }}"; got != want {
		t.Errorf("input %q, want %q", got, want)
	}
	quoted := parse(t, withInputs("", `{"runCommand":["eval '{{ssm:/a:3}}'"]}`))
	if _, err := Bind(quoted, map[string][]string{"p": {""}}, find); err == nil || !strings.Contains(err.Error(), "single quotes") || strings.Contains(err.Error(), "id") {
		t.Errorf("in single quotes: %v", err)
	}
}

func TestPrecondition(t *testing.T) {
	tests := []struct {
		name         string
		precondition string
		met          bool
		problem      bool
	}{
		{"none", `{}`, true, false},
		{"this platform", `{"StringEquals":["platformType","Linux"]}`, true, false},
		{"other order", `{"StringEquals":["Linux","platformType"]}`, true, false},
		{"other case", `{"StringEquals":["platformType","lINUX"]}`, true, false},
		{"other platform", `{"StringEquals":["platformType","Windows"]}`, false, true},
		{"parameter is equal", `{"StringEquals":["{{ p }}","yes"]}`, true, false},
		{"parameter in a text", `{"StringEquals":["is yes","is {{ p }}"]}`, true, false},
		{"parameter differs", `{"StringEquals":["{{ p }}","no"]}`, false, true},
		{"parameter in another case", `{"StringEquals":["{{ p }}","Yes"]}`, false, true},
		{"identical", `{"StringEquals":["{{ p }}","{{ p }}"]}`, true, true},
		{"platform twice", `{"StringEquals":["platformType","platformType"]}`, true, true},
		{"constants", `{"StringEquals":["a","b"]}`, true, true},
		{"platform by parameter", `{"StringEquals":["platformType","{{ p }}"]}`, true, true},
		{"unknown parameter", `{"StringEquals":["{{ q }}","x"]}`, true, true},
		{"store", `{"StringEquals":["{{ssm:x}}","{{ p }}"]}`, true, true},
		{"one argument", `{"StringEquals":["platformType"]}`, true, true},
		{"three arguments", `{"StringEquals":["platformType","Linux","x"]}`, true, true},
		{"another operator", `{"StringNotEquals":["platformType","Linux"]}`, true, true},
		{"two operators", `{"StringEquals":["platformType","Linux"],"Other":["a","b"]}`, true, true},
		{"two operators, one not met", `{"StringEquals":["platformType","Windows"],"Other":["a","b"]}`, false, true},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			d := parse(t, `{"schemaVersion":"2.2","parameters":{"p":{"type":"String"}},
				"mainSteps":[{"action":"a:b","name":"s","precondition":`+test.precondition+`}]}`)
			steps, _, err := Resolve(d, map[string][]string{"p": {"yes"}}, nil)
			if err != nil {
				t.Fatal(err)
			}
			met, problems := steps[0].Precondition.Met(PlatformLinux)
			if met != test.met || (len(problems) > 0) != test.problem {
				t.Errorf("got %v, %q, want %v, %v", met, problems, test.met, test.problem)
			}
		})
	}
}

func TestLint(t *testing.T) {
	tests := []struct {
		name    string
		content string
		want    string // substring of the only finding; "" for no finding
	}{
		{"nothing", withInputs("", `{"runCommand":["echo \"{{ p }}\""]}`), ""},
		{"text without limits", withInputs(`{"type":"String","interpolationType":"text"}`, `{"runCommand":["echo {{ p }}"]}`), "allowedPattern"},
		{"text with a pattern", withInputs(`{"type":"String","interpolationType":"text","allowedPattern":"[a-z]+"}`, `{"runCommand":["echo {{ p }}"]}`), ""},
		{"text outside of a script", withInputs(`{"type":"String","interpolationType":"text"}`, `{"x":"{{ p }}"}`), ""},
		{"single quotes", withInputs("", `{"runCommand":["a 'b'\neval '{{ p }}'"]}`), "single quotes"},
		{"data in single quotes", withInputs("", `{"runCommand":["echo '{{ p }}'"]}`), ""},
		{"after single quotes", withInputs("", `{"runCommand":["echo 'a' {{ p }}"]}`), ""},
		{"unknown parameter", withInputs("", `{"runCommand":["echo {{ q }}"]}`), "not a declared parameter"},
		{"finallyStep too early", `{"schemaVersion":"2.2","mainSteps":[{"action":"a:b","name":"x","inputs":{"finallyStep":true,"onFailure":"exit"}},{"action":"a:b","name":"y"}]}`, "no effect"},
		{"goes on after a failure", `{"schemaVersion":"2.2","mainSteps":[{"action":"a:b","name":"x"},{"action":"a:b","name":"y"}]}`, "y still runs"},
		{"steps of other platforms", `{"schemaVersion":"2.2","mainSteps":[{"action":"a:b","name":"x","precondition":{"StringEquals":["platformType","Windows"]}},
			{"action":"a:b","name":"y","precondition":{"StringEquals":["platformType","Linux"]}}]}`, ""},
		{"finallyStep last", `{"schemaVersion":"2.2","mainSteps":[{"action":"a:b","name":"x"},{"action":"a:b","name":"y","inputs":{"finallyStep":true}}]}`, ""},
		{"precondition that never works", `{"schemaVersion":"2.2","mainSteps":[{"action":"a:b","name":"x","precondition":{"Equals":["a","b"]}}]}`, "unrecognized operator"},
		{"precondition for another platform", `{"schemaVersion":"2.2","mainSteps":[{"action":"a:b","name":"x","precondition":{"StringEquals":["platformType","Windows"]}}]}`, ""},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			findings := parse(t, test.content).lint()
			if test.want == "" && len(findings) == 0 {
				return
			}
			if len(findings) != 1 || test.want == "" || !strings.Contains(findings[0].Text, test.want) {
				t.Errorf("got %v, want %q", findings, test.want)
			}
		})
	}
}

// FuzzResolve checks that no parameter value can inject shell syntax into the script, and that
// the environment variable holds the value byte for byte.
func FuzzResolve(f *testing.F) {
	for _, value := range nasty {
		f.Add(value)
	}
	d := parse(f, withInputs(`{"type":"String"}`, `{"runCommand":["echo \"{{ p }}\""],"workingDirectory":"<{{ p }}>"}`))
	f.Fuzz(func(t *testing.T, value string) {
		steps, env, err := Resolve(d, map[string][]string{"p": {value}}, nil)
		if err != nil {
			return
		}
		if script, _ := Strings(steps[0].Inputs["runCommand"]); len(script) != 1 ||
			script[0] != `echo "${SSM_p}"` && (strings.ContainsFunc(value, isUnsafeRune) || script[0] != `echo "`+value+`"`) {
			t.Fatalf("script %q", script)
		}
		if len(env) != 1 || env[0] != "SSM_p="+value || steps[0].Inputs["workingDirectory"] != "<"+value+">" {
			t.Fatalf("environment %q, input %q", env, steps[0].Inputs["workingDirectory"])
		}
	})
}
