package bind

import (
	"fmt"
	"strings"
	"testing"

	"fleet/node/fleet"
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
