package statewriter

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// An operator who may not run a document is denied before it is looked up, so the error does not show
// whether it exists.
func TestDeniedCommandDoesNotRevealDocuments(t *testing.T) {
	key := identity.KeyFromSeed([32]byte{1})
	id := fleet.IDOf(key.Public())
	body, err := json.Marshal(entry.SendCommandV1{
		DocumentName: "absent", DocumentHash: fleet.Sum(nil).String(), DocumentHashType: "Sha256",
		InstanceIds: []string{string(fleet.NodeIDOf(key.Public()))},
	})
	testcheck.NoError(t, err)
	proof := identity.SignProof(key, identity.Proof{
		Fleet: id, Operator: "pat", Key: key.Public().ID(), Operation: "SendCommand", Body: fleet.Sum(body), NotAfter: 1,
	})

	send := func(o *fleet.Operator) error {
		c := &Writer{cfg: Config{FSM: raftfsm.New(id)}}
		o.Name, o.Keys = "pat", []fleet.PublicKey{key.Public()}
		txn := c.cfg.FSM.Store().Write()
		txn.PutOperator(o)
		txn.Commit()
		_, err := c.sendCommand(t.Context(), body, proof)
		return err
	}

	testcheck.Error(t, send(&fleet.Operator{Roles: []string{"patcher"}}), fleet.Denied, "allows only document AWS-RunPatchBaseline")
	testcheck.Error(t, send(&fleet.Operator{May: []string{"SendCommand"}}), fleet.NotFound, "absent")
}

// withRule returns a Writer whose operator pat has one rule, and a proof by pat.
func withRule(rule fleet.AccessRule, fill func(*state.Txn)) (*Writer, []byte) {
	key := identity.KeyFromSeed([32]byte{1})
	id := fleet.IDOf(key.Public())
	c := &Writer{cfg: Config{FSM: raftfsm.New(id)}}

	txn := c.cfg.FSM.Store().Write()
	txn.AddRoleVersion("web", state.RoleVersion{Rules: []fleet.AccessRule{rule}})
	txn.PutOperator(&fleet.Operator{Name: "pat", Keys: []fleet.PublicKey{key.Public()}, Roles: []string{"web"}})
	fill(txn)
	txn.Commit()

	return c, identity.SignProof(key, identity.Proof{
		Fleet: id, Operator: "pat", Key: key.Public().ID(), Operation: "SendCommand", Body: fleet.Sum(nil), NotAfter: 1,
	})
}

// putDefinition stores version 1 of a definition, without any check.
func putDefinition(txn *state.Txn, typ, name string, content []byte) {
	txn.PutDefinedContent(content)
	txn.PutDefineRequest(&state.DefineRequest{Index: 1})
	txn.PutDefinition(&fleet.Definition{
		Type: typ, Name: name, Versions: []fleet.DefinitionVersion{{N: 1, Index: 1, Content: fleet.Sum(content)}},
	})
}

// A role permits one document with any parameters, and the secrets below /web. A value that becomes a
// reference to another secret only when the host decodes or joins it is denied too.
func TestParametersCannotSpellSecretsOutsideRole(t *testing.T) {
	const (
		head = `{"schemaVersion": "2.2", "parameters": {"A": {"type": "TYPE"}, "B": {"type": "String", "default": ""}}, ` +
			`"mainSteps": [{"name": "s", `
		script = head + `"action": "aws:runShellScript", "inputs": {"runCommand": ["echo \"{{ A }}\""]}}]}`
	)
	inner := strings.Replace(script, "TYPE", "String", 1)

	for name, tc := range map[string]struct{ content, typ, a, b string }{
		"escape in a map": {content: script, typ: "StringMap", a: `{"k": "{{fleet\u002dsecret:PATH:1}}"}`},
		"escape in a download": {
			content: head + `"action": "aws:downloadContent", "inputs": {"sourceType": "HTTP", "sourceInfo": "{{ A }}"}}]}`, typ: "String",
			a: `{"url": "https://example.com/f", "authMethod": "Basic", "username": "u", "password": "{{fleet\u002dsecret:PATH:1}}"}`,
		},
		"two halves in a nested document": {
			content: head + `"action": "aws:runDocument", "inputs": {"documentType": "SSMDocument", "documentPath": "inner", ` +
				`"documentParameters": {"A": "{{ A }}{{ B }}"}}}]}`,
			typ: "String", a: "{{fleet-", b: "secret:PATH:1}}",
		},
	} {
		t.Run(name, func(t *testing.T) {
			content := []byte(strings.Replace(tc.content, "TYPE", tc.typ, 1))
			pin := fleet.DocumentRule{
				Name: "report", SHA256: []string{fleet.Sum(content).String()}, Parameters: map[string][]string{"A": {}, "B": {}},
				Includes: map[string]string{"inner": fleet.Sum([]byte(inner)).String()},
			}
			rule := fleet.AccessRule{Operations: []string{"SendCommand"}, Documents: []fleet.DocumentRule{pin}, Paths: []string{"/web"}}
			c, proof := withRule(rule, func(txn *state.Txn) { putDefinition(txn, entry.DocumentType, pin.Name, content) })

			request := func(path string) *entry.SendCommandV1 {
				return &entry.SendCommandV1{
					DocumentName: pin.Name, DocumentHash: pin.SHA256[0], DocumentHashType: "Sha256",
					Targets: []fleet.Target{{Key: "InstanceIds", Values: []string{"*"}}},
					Parameters: map[string][]string{
						"A":                {strings.Replace(tc.a, "PATH", path, 1)},
						"B":                {strings.Replace(tc.b, "PATH", path, 1)},
						document.Documents: {"inner\n" + inner},
					},
				}
			}

			body, err := json.Marshal(request("/db/password"))
			testcheck.NoError(t, err)
			_, err = c.sendCommand(t.Context(), body, proof)
			testcheck.Error(t, err, fleet.Denied, "/db/password")

			doc, err := document.Parse(content)
			testcheck.NoError(t, err)
			testcheck.NoError(t, c.checkSecrets(request("/web/password"), doc, proof))
		})
	}
}

// A template needs the permission for every parameter name that it could compute.
func TestTemplatesReadOnlyWithinRole(t *testing.T) {
	c, proof := withRule(fleet.AccessRule{Operations: []string{"SendCommand"}, Paths: []string{"/web"}}, func(*state.Txn) {})
	for template, denied := range map[string]string{
		`{{ param "/web/key" }}`:                      "",
		`{{ param (printf "/web/%s" .Name) }}`:        "",
		`{{ param "/db/password" }}`:                  "/db/password",
		`{{ param (print "/web" .Parameters.Name) }}`: "/web*",
		`{{ param .Parameters.Name }}`:                "*",
	} {
		doc, err := document.Parse(fmt.Appendf(nil, `{"schemaVersion": "2.2", "parameters": {"Name": {"type": "String"}},
			"mainSteps": [{"action": "fleet:file", "name": "f", "inputs": {"path": "/f", "template": true, "content": %q}}]}`, template))
		testcheck.NoError(t, err)

		err = c.checkSecrets(&entry.SendCommandV1{Parameters: map[string][]string{"Name": {"/db/password"}}}, doc, proof)
		if denied == "" {
			testcheck.NoError(t, err)
		} else {
			testcheck.Error(t, err, fleet.Denied, denied)
		}
	}
}

// The denial of a label names the grant's path only if that is within the operator's roles.
func TestLabelDenialDoesNotRevealGrants(t *testing.T) {
	grant := (&fleet.ReadGrant{Readers: []fleet.Reader{{Labels: map[string]string{"tier": "1"}}}}).Encode()
	for path, want := range map[string]string{"/web/app": "may read /web/app", "/db/billing": "may read parameters outside your roles"} {
		c, proof := withRule(fleet.AccessRule{Operations: []string{"AddTagsToResource"}, Paths: []string{"/web"}},
			func(txn *state.Txn) { putDefinition(txn, fleet.GrantType, path, grant) })
		testcheck.Error(t, c.authorizeLabels(proof, map[string]string{"tier": "1"}, policy.Grants.CheckLabels), fleet.Denied, want)
	}
}

// An operator who can run any command on a grant's readers has its secrets already, so they may add such
// hosts. A role for single documents is not enough.
func TestRootOnReadersMayLabel(t *testing.T) {
	web := map[string]string{"role": "web"}
	root := fleet.AccessRule{Operations: []string{"SendCommand", "CreateActivation"}, Labels: web}
	pinned := root
	pinned.Documents = []fleet.DocumentRule{{Name: "restart"}}

	join := func(rule fleet.AccessRule, reader map[string]string) error {
		grant := (&fleet.ReadGrant{Readers: []fleet.Reader{{Labels: reader}}}).Encode()
		c, proof := withRule(rule, func(txn *state.Txn) { putDefinition(txn, fleet.GrantType, "/db", grant) })
		return c.authorizeLabels(proof, map[string]string{"role": "web", "tier": "1"}, policy.Grants.CheckNewHosts)
	}

	testcheck.NoError(t, join(root, web))
	testcheck.NoError(t, join(root, nil))
	testcheck.Error(t, join(root, map[string]string{"tier": "1"}), fleet.Denied, "tier=1")
	testcheck.Error(t, join(pinned, web), fleet.Denied, "role=web")
	testcheck.Error(t, join(pinned, nil), fleet.Denied, "every host")
}
