package document

import (
	"cmp"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/spec/actions"
)

// store finds a few definitions the way the client does.
func store(kind, name string) ([]byte, error) {
	values := map[string]string{
		"/cmds": "echo a,echo b", "/one": "echo a; echo b", "/word": "uptime", "/text": "a,b", "/map": `{"a":"b"}`,
		"/secret": SecretMark("/secret", 2), "flat": SecretMark("flat", 1),
		"tidy:2": withInputs("", `{"runCommand":["echo tidy"]}`),
	}
	value, ok := values[name]
	switch {
	case !ok:
		return nil, fleet.Errorf(fleet.NotFound, "there is no %s", name)
	case kind != StoredTypes:
		return []byte(value), nil
	case name == "/cmds" || name == "/one" || name == "/word":
		return []byte(StringList), nil
	}
	return nil, nil
}

// send binds a command, and resolves it from what it carries, as a host does.
func send(t *testing.T, d *Document, given map[string][]string) ([]Step, map[string][]string) {
	t.Helper()
	bound, err := Bind(d, given, store)
	if err != nil {
		t.Fatal(err)
	}
	steps, _, err := Resolve(d, bound, CarriedBy(bound))
	if err != nil {
		t.Fatal(err)
	}
	return steps, bound
}

func TestStoredLists(t *testing.T) {
	for _, test := range []struct {
		name, parameter, script string
		want                    []string
		needsUpgrade            bool
	}{
		{"in a default", `{"type":"StringList","default":["{{ssm:/cmds}}"]}`, `"{{p}}"`, []string{"echo a", "echo b"}, true},
		{"as the default", `{"type":"StringList","default":"{{ ssm:/cmds }}"}`, `"{{p}}"`, []string{"echo a", "echo b"}, true},
		{"limits apply to elements", `{"type":"StringList","default":["{{ssm:/cmds}}"],"minItems":2,"maxChars":6}`, `"{{p}}"`, []string{"echo a", "echo b"}, true},
		{"as a line", "", `["cd /","{{ssm:/cmds}}","id"]`, []string{"cd /", "echo a", "echo b", "id"}, true},
		{"one line of shell", "", `["{{ssm:/one}}"]`, []string{"echo a; echo b"}, true},
		{"one word", `{"type":"StringList","default":["{{ssm:/word}}"]}`, `"{{p}}"`, []string{"uptime"}, false},
		{"a String is not split", `{"type":"StringList","default":["{{ssm:/text}}"]}`, `"{{p}}"`, []string{"a,b"}, false},
		{"a secret with a path", "", `["echo \"{{ssm-secure:/secret}}\""]`, []string{`echo "${SSM_ssm_2dsecure_3a_2fsecret}"`}, false},
		{"a secret without one", "", `["echo \"{{ssm:flat}}\""]`, []string{`echo "${SSM_ssm_3aflat}"`}, true},
	} {
		steps, bound := send(t, parse(t, withInputs(test.parameter, `{"runCommand":`+test.script+`}`)), nil)
		if got, _ := Strings(steps[0].Inputs["runCommand"]); !slices.Equal(got, test.want) || (bound[NeedsUpgrade] != nil) != test.needsUpgrade {
			t.Errorf("%s: got %q with %q, want %q", test.name, got, bound, test.want)
		}
	}
}

func TestDefaultsAsText(t *testing.T) {
	for parameter, want := range map[string]any{
		`"StringMap","default":"{}"`:             map[string]any{},
		`"StringMap","default":""`:               map[string]any{},
		`"StringMap","default":"{\"a\": 1}"`:     map[string]any{"a": int64(1)},
		`"StringMap","default":"{{ssm:/map}}"`:   map[string]any{"a": "b"},
		`"MapList","default":"[{}]"`:             []any{map[string]any{}},
		`"StringList","default":""`:              []any{},
		`"StringList","default":"[\"a\",\"b\"]"`: []any{"a", "b"},
	} {
		steps, _ := send(t, parse(t, withInputs(`{"type":`+parameter+`}`, `{"value":"{{ p }}"}`)), nil)
		if got := steps[0].Inputs["value"]; !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %#v, want %#v", parameter, got, want)
		}
	}
	if _, err := Parse([]byte(withInputs(`{"type":"StringMap","default":"[1]"}`, `{}`))); err == nil || !strings.Contains(err.Error(), "expected a StringMap") {
		t.Errorf("a list as a StringMap: %v", err)
	}
}

func oneStep(action, inputs string) string {
	return `{"schemaVersion":"2.2","parameters":{"p":{"type":"String","default":""}},"mainSteps":[{"name":"s","action":"` + action + `","inputs":` + inputs + `}]}`
}

func TestDocumentARN(t *testing.T) {
	for _, inputs := range []string{
		`"arn:aws:ssm:eu-west-1:123456789012:document/tidy:2"`,
		`"arn:aws-cn:ssm:cn-north-1::document/AWS-RunShellScript","documentParameters":{"commands":["echo tidy"]}`,
	} {
		d := parse(t, oneStep(ActionDocument, `{"documentType":"SSMDocument","documentPath":`+inputs+`}`))
		_, bound := send(t, d, nil)
		steps, err := StepsOf(d, bound, PlatformLinux, "aws:runShellScript")
		if err != nil || len(steps) != 1 || asText(steps[0].Inputs["runCommand"]) != `["echo tidy"]` {
			t.Errorf("%s: got %+v, %v", inputs, steps, err)
		}
	}
	if got := (Source{Type: sourceDocument, Info: map[string]string{"name": "arn:aws:ssm:r:1:document/tidy:2"}}).Name(); got != "tidy.json" {
		t.Errorf("the file is called %q", got)
	}
}

func TestWarnings(t *testing.T) {
	script := func(line string) string {
		text, _ := json.Marshal(line)
		return oneStep("aws:runShellScript", `{"runCommand":[`+string(text)+`]}`)
	}
	const data = "fleet passes it as data"
	for _, test := range []struct{ document, value, want string }{
		{script(`tool {{p}}`), `--msg "a b"`, data},
		{script(`tool {{p}}`), `a | b`, data},
		{script(`tool {{p}}`), `~/a`, data},
		{script(`tool {{p}}`), `--fast *.log a#b`, ""},
		{script(`tool "{{p}}"`), `$HOME`, data},
		{script(`tool "{{p}}"`), `it's (C:\dir); ok`, ""},
		{script("cat <<E\n{{p}}\nE"), `{"a": 1}`, ""},
		{script("cat <<E\n{{p}}\nE"), "`id`", data},
		{withInputs(`{"type":"String","interpolationType":"ENV_VAR"}`, `{"runCommand":["tool {{p}}"]}`), `"a b"`, ""},
		{withInputs(`{"type":"String","interpolationType":"text"}`, `{"runCommand":["tool {{p}}"]}`), `"a b"`, ""},
		{script(`tool "{{ssm:/secret}}"`), "", ""},
		{oneStep("aws:runPowerShellScript", `{"runCommand":["tool {{p}}"]}`), `a b`, data},
		{oneStep("aws:runPowerShellScript", `{"runCommand":["tool \"{{p}}\""]}`), `a b`, ""},
		{withInputs(`{"type":"StringList"}`, `{"runCommand":"{{p}}"}`), `echo {{ssm:/x}}`, "parameter p: {{ssm:/x}} is sent as literal text"},
		{oneStep(ActionDownload, `{"sourceType":"HTTP","sourceInfo":{"url":"https://h/","password":"{{p}}"}}`), `{{ssm-secure:/secret}}`, ""},
		{oneStep(ActionDownload, `{"sourceType":"S3","sourceInfo":{"path":"s3://b/k","secretKey":"{{p}}"}}`), `{{ssm-secure:/secret}}`, ""},
		{oneStep("aws:refreshAssociation", `{}`), "", "fleet state run"},
		{oneStep(ActionInventory, `{}`), "", ""},
	} {
		d := parse(t, test.document)
		_, bound := send(t, d, map[string][]string{"p": {test.value}})
		got := Warnings(d, bound)
		if test.want == "" && len(got) > 0 || test.want != "" && (len(got) != 1 || !strings.Contains(got[0], test.want)) {
			t.Errorf("%s with %s: got %q, want %q", test.document, test.value, got, test.want)
		}
	}
}

func source(kind, info string) (Source, error) {
	s := Step{Name: "s", Action: ActionDownload, Inputs: map[string]any{"sourceType": kind, "sourceInfo": info}}
	return s.Download(store)
}

func TestGitSources(t *testing.T) {
	const hash = "0123456789abcdef0123456789abcdef01234567"
	for _, test := range []struct {
		kind, info string
		want       Repository
	}{
		{"GitHub", `{"owner":"o","repository":"r","path":"/bin/","getOptions":"branch:main","tokenInfo":"{{ssm-secure:flat}}"}`, Repository{
			URL: "https://github.com/o/r.git", Protocol: "https", Origin: "https://github.com", Branch: "main", Path: "bin",
			User: "x-access-token", Password: SecretMark("flat", 1),
		}},
		{"GitHub", `{"Owner":"o","Repository":"r.git"}`, Repository{URL: "https://github.com/o/r.git", Protocol: "https", Origin: "https://github.com", Path: "."}},
		{"", `{"repository":"git@h:a/b.git","privateSSHKey":"{{ ssm-secure:/secret }}","skipHostKeyChecking":true,"getOptions":"branch: refs/remotes/origin/a/b"}`,
			Repository{URL: "git@h:a/b.git", Protocol: "ssh", Branch: "a/b", SSHKey: SecretMark("/secret", 2), SkipHostKeyChecking: true}},
		{"", `{"repository":" https://token@h:8443/a "}`, Repository{URL: "https://h:8443/a", Protocol: "https", Origin: "https://h:8443", User: "token"}},
		{"", `{"repository":"git://h/a","getOptions":"commitID:` + hash + `"}`, Repository{URL: "git://h/a", Protocol: "git", Commit: hash}},
	} {
		if got, err := source(cmp.Or(test.kind, "Git"), test.info); err != nil || *got.Git != test.want {
			t.Errorf("%s: got %+v, %v, want %+v", test.info, got.Git, err, test.want)
		}
	}
	for info, want := range map[string]string{
		`{}`:                                   "repository is required",
		`{"repository":"example.org/a"}`:       "must be a URL",
		`{"repository":"--help:a"}`:            "must be a URL",
		`{"repository":"helper::a"}`:           "must be a URL",
		`{"repository":"https://u:hush@h/a"}`:  "contains a password",
		`{"repository":"http://h/a"}`:          "not encrypted",
		`{"repository":"/a","path":"../b"}`:    "inside the repository",
		`{"repository":"/a","branch":"b"}`:     `unknown key "branch": expected one of`,
		`{"repository":"/a","getOptions":"b"}`: "getOptions",
		`{"repository":"/a","getOptions":"branch:a,commitID:` + hash + `"}`: "getOptions",
		`{"repository":"/a","getOptions":"branch:refs/heads/"}`:             "getOptions",
		`{"repository":"git@h:a","password":"hush"}`:                        "require an HTTPS",
		`{"repository":"https://h/a","privateSSHKey":"hush"}`:               "requires an SSH",
		`{"repository":"https://h/{{fleet-secret:/secret:1}}"}`:             "cannot be a secret",
		`{"repository":"https://h/a","password":"{{ssm-secure:/none}}"}`:    "there is no /none",
	} {
		if _, err := source("Git", info); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hush") {
			t.Errorf("%s: got %v, want %q", info, err, want)
		}
	}
}

func FuzzRepository(f *testing.F) {
	f.Add("https://u@h/a.git", "branch:refs/heads/a", "a/../b")
	f.Add("git@[::1]:a", "commitID:0123abc", "/")
	f.Fuzz(func(t *testing.T, repository, options, path string) {
		r, err := parseRepository(false, map[string]string{"repository": repository, "getOptions": options, "path": path})
		if err != nil {
			return
		}
		if r.Protocol == "" || strings.HasPrefix(r.URL, "-") || strings.Contains(r.Origin, "@") || slices.Contains(strings.Split(r.Path, "/"), "..") {
			t.Errorf("accepted %+v", r)
		}
	})
}

func TestEquivalents(t *testing.T) {
	for _, e := range equivalents {
		for _, name := range strings.Fields(e.names) {
			if actions.Implemented(name) || builtins[name] != nil || Equivalent(name) != e.advice {
				t.Errorf("%s is supported or listed twice", name)
			}
		}
	}
	_, problems := Read([]byte(oneStep(ActionDocument, `{"documentType":"SSMDocument","documentPath":"arn:aws:ssm:r::document/AWS-UpdateEC2Config:1"}`)))
	if len(problems) != 1 || !strings.Contains(problems[0].Text, "fleet upgrade") {
		t.Errorf("got %v", problems)
	}
}

// Release 0.2.0 has none of these actions, so its hosts fail every step without running it.
func TestNewBuiltinsFailOnReleasedHosts(t *testing.T) {
	for _, name := range []string{"AWS-RunDocument", "AWS-RunRemoteScript", "AWS-ApplyAnsiblePlaybooks", "AWS-GatherSoftwareInventory"} {
		content, _, _ := Builtin(name)
		for _, s := range parse(t, string(content)).Steps {
			if !slices.Contains([]string{ActionRemoteDocument, ActionDownloadScripts, ActionDownloadedScript, ActionInventory}, s.Action) || s.Precondition != nil {
				t.Errorf("%s has the step %+v", name, s)
			}
		}
	}
}
