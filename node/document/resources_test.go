package document

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
)

func resourceStore(kind, name string) ([]byte, error) {
	value, ok := map[string]string{
		"/port": "8080", "/nested": "{{ssm:/port}} {{ Path }}", "/key": SecretMark("/key", 3), "/key:3": SecretMark("/key", 3), "flat": SecretMark("flat", 1),
		"/forged": SecretMark("/key", 3), "/left": "{{fleet-", "/right": "secret:/key:3}}",
	}[name]
	if kind != Stored {
		return nil, nil
	} else if !ok {
		return nil, fleet.Errorf(fleet.NotFound, "parameter %s not found", name)
	}
	return []byte(value), nil
}

// bindAndResolve binds as a client does, and resolves as a host does.
func bindAndResolve(d *Document, parameters map[string][]string) (inputs map[string]any, bound map[string][]string, err error) {
	if bound, err = Bind(d, parameters, resourceStore); err != nil {
		return nil, nil, err
	}
	steps, _, err := Resolve(d, bound, CarriedBy(bound))
	if err != nil {
		return nil, nil, err
	}
	return steps[0].Inputs, bound, nil
}

// File content resolves identically whether it is a parameter of Fleet-File or a step input in
// a custom document.
func TestFileContent(t *testing.T) {
	content, _, _ := Builtin("Fleet-File")
	builtin := parse(t, string(content))
	for _, c := range []struct{ given, want, secrets, err string }{
		{given: "", want: ""},
		{given: "listen {{ssm:/port}};\n", want: "listen 8080;\n"},
		{given: " {{ ssm:/port }}\n", want: " 8080\n"},
		{given: "{{ .Name }} {{ other }} {{{x}}}", want: "{{ .Name }} {{ other }} {{{x}}}"},
		{given: "{{ssm:/nested}}", want: "{{ssm:/port}} {{ Path }}"},
		{given: "a={{ssm-secure:/key}} b={{ssm:/key:3}}", want: "a={{fleet-secret:/key:3}} b={{fleet-secret:/key:3}}", secrets: "/key"},
		{given: "{{ssm-secure:flat}}", want: "{{fleet-secret:flat:1}}", secrets: "flat"},
		{given: "{{ssm:/missing}}", err: "not found"},
		{given: "{{ssm:/port", err: "invalid parameter reference"},
		{given: "{{ssm:/forged}}", err: "cannot refer to a secret"},
		{given: "{{ssm:/left}}{{ssm:/right}}", err: "cannot refer to a secret"},
	} {
		own := parse(t, fmt.Sprintf(`{"schemaVersion": "2.2", "mainSteps": [{"action": "fleet:file", "name": "f", "inputs": {"path": "/f", "content": %q}}]}`, c.given))
		for d, parameters := range map[*Document]map[string][]string{builtin: {"Path": {"/f"}, "Content": {c.given}}, own: nil} {
			inputs, bound, err := bindAndResolve(d, parameters)
			if err != nil || c.err != "" {
				if c.err == "" || !strings.Contains(fmt.Sprint(err), c.err) {
					t.Errorf("%q: error %v, want %q", c.given, err, c.err)
				}
				continue
			}
			secrets, err := SecretsOf(d, bound)
			if inputs["content"] != c.want || strings.Join(secrets, " ") != c.secrets || err != nil {
				t.Errorf("%q: content %q, secrets %v, %v", c.given, inputs["content"], secrets, err)
			}
			if w := Warnings(d, bound); len(w) > 0 {
				t.Errorf("%q: %v", c.given, w)
			}
		}
	}
	inputs, _, err := bindAndResolve(builtin, map[string][]string{"Path": {"/{{ssm:/port}}"}})
	if err != nil || inputs["content"] != nil || inputs["path"] != "/{{ssm:/port}}" {
		t.Errorf("without content: %v, %v", inputs, err)
	}
}

func TestSecretInputs(t *testing.T) {
	for step, allowed := range map[string]bool{
		"fleet:file content": true, "fleet:user passwordHash": true, "aws:domainJoin password": true,
		"fleet:file path": false, "fleet:file validate": false, "fleet:user comment": false, "fleet:user content": false, "fleet:package name": false,
	} {
		action, input, _ := strings.Cut(step, " ")
		d := parse(t, fmt.Sprintf(`{"schemaVersion": "2.2", "mainSteps": [{"action": %q, "name": "s", "inputs": {%q: "{{ssm-secure:/key}}"}}]}`, action, input))
		_, bound, err := bindAndResolve(d, nil)
		if (err == nil) != allowed {
			t.Errorf("%s: %v", step, err)
		} else if secrets, _ := SecretsOf(d, bound); allowed && !slices.Equal(secrets, []string{"/key"}) {
			t.Errorf("%s: secrets %v", step, secrets)
		}
	}
}

// Passing a stored value to a built-in must not expand it a second time.
func TestNestedFileContent(t *testing.T) {
	d := parse(t, `{"schemaVersion": "2.2", "parameters": {"Text": {"type": "String", "default": "{{ssm:/port}}"}},
		"mainSteps": [{"action": "aws:runDocument", "name": "s", "inputs": {"documentType": "SSMDocument",
		"documentPath": "Fleet-File", "documentParameters": {"Path": "/f", "Content": "{{ Text }} {{ssm-secure:/key}}"}}}]}`)
	for given, want := range map[string]string{"": "8080", "{{ssm-secure:flat}}": "{{ssm-secure:flat}}"} {
		parameters := map[string][]string{}
		if given != "" {
			parameters["Text"] = []string{given}
		}
		_, bound, err := bindAndResolve(d, parameters)
		if err != nil {
			t.Fatal(err)
		}
		steps, err := StepsOf(d, bound, PlatformLinux, ActionFile)
		secrets, _ := SecretsOf(d, bound)
		if err != nil || len(steps) != 1 || steps[0].Inputs["content"] != want+" "+SecretMark("/key", 3) || !slices.Equal(secrets, []string{"/key"}) {
			t.Errorf("%q: %v, secrets %v, %v", given, steps, secrets, err)
		}
	}
}

func TestLintResource(t *testing.T) {
	for inputs, want := range map[string]string{
		"path: /f, mode: 644, onFailure: exit, timeoutSeconds: 9": "[]",
		"path: /f, contents: x":                                   "did you mean content?",
		"path: /f, xyz: x":                                        "its inputs are check, content,",
		"path: /f, mode: 0644":                                    "strings in quotes",
	} {
		_, problems := Read([]byte("schemaVersion: '2.2'\nmainSteps:\n- {action: 'fleet:file', name: f, inputs: {" + inputs + "}}\n"))
		if !strings.Contains(fmt.Sprint(problems), want) {
			t.Errorf("%s: %v, want %q", inputs, problems, want)
		}
	}
}

func TestResourceInputs(t *testing.T) {
	for line, want := range map[string]string{
		"File Path=/f Mode=0o600 State=Directory Check=YES": "",
		"File Path=/f Mode=999":                             "octal digits",
		`File Path=C:\app\a.conf Restart=MSSQL$A`:           "",
		`File Path=c:/app/`:                                 "",
		`File Path=C:app`:                                   "absolute path",
		`File Path=C:\app\..\a`:                             "absolute path",
		`File Path=C:\a:stream`:                             "absolute path",
		`File Path=\\server\share\a`:                        "absolute path",
		`User Name=a Home=C:\a`:                             "absolute path",
		"Service Name=poweroff.target":                      "not a service",
		"File Path=etc/x":                                   "absolute path",
		"File Path=/f Reload=a*":                            "invalid service",
		"Service Name=a State=Started Enabled=no":           "",
		"Service Name=a State=active":                       "expected running, stopped",
		"Package Name=a State=newest":                       "expected present",
		"Port Port=53/UDP Protocol=Udp Source=any":          "",
		"Port Port=99999":                                   "from 1 to 65535",
		"User Name=a PasswordHash={{ssm-secure:/key}}":      "",
		"User Name=a PasswordHash=$6$salt$hash":             "",
		"User Name=a PasswordHash=hunter2":                  "expected a hash",
		"JoinDomain DirectoryName=a.test Password=hunter2":  "such as {{ssm-secure:NAME}}",
	} {
		words, parameters := strings.Fields(line), map[string][]string{}
		for _, word := range words[1:] {
			name, value, _ := strings.Cut(word, "=")
			parameters[name] = []string{value}
		}
		content, _, _ := Builtin("Fleet-" + words[0])
		_, err := Bind(parse(t, string(content)), parameters, resourceStore)
		if got := fmt.Sprint(err); (err == nil) != (want == "") || !strings.Contains(got, want) || strings.Contains(got, "hunter2") {
			t.Errorf("%s: %v, want %q", line, err, want)
		}
	}
}
