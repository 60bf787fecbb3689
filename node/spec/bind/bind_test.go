package bind

import (
	"fmt"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/ssm"
)

// store has version 3 of each name.
type store map[string]string

func (s store) Find(_, name string) (*fleet.DefinitionView, error) {
	if s[name] == "" {
		return nil, fleet.Errorf(fleet.NotFound, "no %s", name)
	}
	v := &fleet.DefinitionView{Name: name, Version: 3, SHA256: fleet.Sum([]byte(s[name])).String()}
	v.SetBytes([]byte(s[name]))
	if strings.HasPrefix(name, "/secret/") {
		v.Attributes = map[string]string{definition.ParameterType: definition.TypeSecureString}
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

// A parameter's value in a built-in document is a use, so that changing it starts a rollout.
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
