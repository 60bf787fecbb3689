package commandbuild

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/ssm"
)

// store is a fake Store that maps names to content. Every definition is at version 3.
type store map[string]string

func (s store) Find(_, name string) (*fleet.DefinitionView, error) {
	if s[name] == "" {
		return nil, fleet.Errorf(fleet.NotFound, "no %s", name)
	}
	v := &fleet.DefinitionView{Name: name, Version: 3, SHA256: fleet.Sum([]byte(s[name])).String()}
	v.SetBytes([]byte(s[name]))
	if strings.HasPrefix(name, "/secret/") {
		v.Attributes = map[string]string{definition.ParameterType: definition.TypeSecureString}
	} else if name == "/list" {
		v.Attributes = map[string]string{definition.ParameterType: "StringList"}
	}
	return v, nil
}

func TestDocument(t *testing.T) {
	s := store{"/port": "8080", "show": `{"schemaVersion": "2.2", "mainSteps": [
		{"action": "aws:runShellScript", "name": "a", "inputs": {"runCommand": ["echo {{ssm:/port}}"]}}]}`}
	var req ssm.SendCommandRequest
	if _, err := Document(s, "show", &req); err != nil {
		t.Fatal(err)
	}
	if req.DocumentName != "show" || req.DocumentVersion != "3" || req.DocumentHash != fleet.Sum([]byte(s["show"])).String() ||
		len(req.Uses) != 2 || req.Uses[1].Name != "/port" || !strings.Contains(fmt.Sprint(req.Parameters), "8080") {
		t.Errorf("the request lacks the document or its parameter: %+v", req)
	}
	delete(s, "/port")
	if _, err := Document(s, "show", &ssm.SendCommandRequest{}); err == nil || !strings.Contains(err.Error(), "no /port") {
		t.Errorf("with a missing parameter: %v", err)
	}
}

// A stored parameter passed to a built-in document is recorded in Uses, so that changing it
// starts a rollout.
func TestStoredValueInBuiltIn(t *testing.T) {
	s := store{"/port": "8080"}
	req := ssm.SendCommandRequest{Parameters: map[string][]string{"Path": {"/f"}, "Content": {"listen {{ssm:/port}}"}}}
	if _, err := Document(s, "Fleet-File", &req); err != nil || len(req.Uses) != 1 || req.Uses[0].Name != "/port" || req.DocumentVersion != "" {
		t.Errorf("%+v, %v", req, err)
	}
	s["/port"] = "{{fleet-secret:/key:1}}"
	s["show"] = `{"schemaVersion": "2.2", "mainSteps": [{"action": "aws:runShellScript", "name": "a", "inputs": {"runCommand": ["echo {{ssm:/port}}"]}}]}`
	if _, err := Document(s, "show", &ssm.SendCommandRequest{}); err == nil || !strings.Contains(err.Error(), "cannot refer to a secret") {
		t.Errorf("a plain value that imitates a secret: %v", err)
	}
}

func TestComposedSecretMark(t *testing.T) {
	const script = `"action": "aws:runShellScript", "name": "a", "inputs": {"runCommand": ["echo \"{{ P }}\""]}`
	const nested = `"action": "aws:runDocument", "name": "a", "inputs": {"documentType": "SSMDocument", "documentPath": "inner", "documentParameters": `
	doc := func(initial, step string) string {
		return fmt.Sprintf(`{"schemaVersion": "2.2", "parameters": {"P": {"type": "String", "default": %q}}, "mainSteps": [{%s}]}`, initial, step)
	}
	s := store{
		"/left": "{{fleet-", "/right": "secret:/secret/key:3}}", "/escaped": `{"P": "\u007b{fleet-secret:/secret/key:3}}"}`,
		"/secret/key": "sealed", "inner": doc("", `"action": "aws:runShellScript", "name": "a", "inputs": {"runCommand": ["echo $SSM_P"]}`),
	}
	for content, refused := range map[string]bool{
		doc("{{ssm:/left}}{{ssm:/right}}", script):              true,
		doc("", nested+`{"P": "{{ssm:/left}}{{ssm:/right}}"}}`): true,
		doc("", nested+`"P: '{{ssm:/left}}{{ssm:/right}}'"}`):   true,
		doc("", nested+`"{{ssm:/escaped}}"}`):                   true,
		doc("{{ssm:/left}} {{ssm:/right}}", script):             false,
		doc("{{ssm:/left}} {{ssm-secure:/secret/key}}", script): false,
		doc("", nested+`{"P": "{{ssm-secure:/secret/key}}"}}`):  false,
	} {
		s["outer"] = content
		_, err := Document(s, "outer", &ssm.SendCommandRequest{})
		if (err != nil) != refused || refused && !strings.Contains(err.Error(), "cannot refer to a secret") {
			t.Errorf("%s: %v", content, err)
		}
	}
}

func TestDocumentAsSSM(t *testing.T) {
	s := store{
		"/port": "8080", "/port:old": "80", "/list": "a,b", "/quoted": `x", "y": "$1`, "/template": "{{ commands }} {{.Name}}", "/secret/key": "sealed",
		"/nested": "{{ssm:/port}}", "/mark": "{{fleet-secret:/secret/key:3}}", "/left": "{{fleet-", "/right": "secret:/secret/key:3}}", "/brace": "{",
		"/escaped":     `{"url": "https://a/b", "authMethod": "Basic", "username": "u", "password": "\u007b{ssm-secure:/secret/key}}"}`,
		"/escapedMark": `{"url": "https://a/b", "authMethod": "Basic", "username": "u", "password": "\u007b{fleet-secret:/secret/key:3}}"}`,
		"fetch": `{"schemaVersion": "2.2", "parameters": {"info": {"type": "StringMap"}}, "mainSteps": [
			{"action": "aws:downloadContent", "name": "a", "inputs": {"sourceType": "HTTP", "sourceInfo": "{{ info }}"}}]}`,
	}
	const shell, nested = "AWS-RunShellScript", "cannot refer to a secret"
	source := func(user, password string) string {
		return fmt.Sprintf(`{"url": "https://a/b", "authMethod": "Basic", "username": %q, "password": %q}`, user, password)
	}
	for _, c := range []struct {
		document, parameter, value string
		want                       []string
		failure                    string
	}{
		{shell, "commands", "echo {{ssm:/port}} {{ ssm:/port:old }} {{ssm:/list}}", []string{"echo 8080 80 a,b"}, ""},
		{shell, "commands", "{{ssm:/list}}", []string{"a", "b"}, ""},
		{shell, "commands", "{{ssm:/template}} {{ssm:/quoted}}", []string{s["/template"] + " " + s["/quoted"]}, ""},
		{"fetch", "info", source("{{ssm:/quoted}}", "{{ssm-secure:/secret/key}}"), []string{source(s["/quoted"], "{{ssm-secure:/secret/key}}")}, ""},
		{"fetch", "info", source("u", "{{ssm:/secret/key}}"), []string{source("u", "{{ssm:/secret/key}}")}, ""},
		{"Fleet-File", "Content", "{{ssm:/secret/key}}", []string{"{{ssm:/secret/key}}"}, ""},
		{shell, "commands", "{{ssm:/absent}}", nil, "no /absent"},
		{shell, "commands", "{{ssm:/secret/key}}", nil, "SecureString"},
		{shell, "commands", "{{ssm-secure:/port}}", nil, "SecureString"},
		{shell, "commands", "{{ssm:/nested}}", nil, nested},
		{shell, "commands", "{{ssm:/mark}}", nil, nested},
		{shell, "commands", "{{ssm:/left}}{{ssm:/right}}", nil, nested},
		{shell, "commands", "{{ssm:/brace}}{ssm-secure:/secret/key}}", nil, nested},
		{"fetch", "info", "{{ssm:/escaped}}", nil, nested},
		{"fetch", "info", "{{ssm:/escapedMark}}", nil, nested},
	} {
		req := ssm.SendCommandRequest{Parameters: map[string][]string{c.parameter: {c.value}}}
		if c.document == "Fleet-File" {
			req.Parameters["Path"] = []string{"/f"}
		}
		_, err := DocumentAsSSM(s, c.document, &req)
		if (err != nil) != (c.failure != "") || err != nil && !strings.Contains(err.Error(), c.failure) || err == nil && !slices.Equal(req.Parameters[c.parameter], c.want) {
			t.Errorf("%s: got %q, %v", c.value, req.Parameters[c.parameter], err)
		}
	}
}

func TestBlankScriptDoesNotReplaceAPatch(t *testing.T) {
	err := Pin(store{}, &fleet.WindowTask{Script: " ", Patch: fleet.PatchInstall})
	if err == nil || !strings.Contains(err.Error(), "the script is blank") {
		t.Errorf("got %v, want an error about the blank script", err)
	}
}
