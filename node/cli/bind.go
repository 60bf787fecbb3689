package cli

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/feature/patch"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/ssm"
)

// bindDocument puts a document, NAME or NAME:VERSION, into a request, and what it
// refers to, with the versions and digests that were read: all of it is signed,
// and the quorum compares it with what was decided.
func bindDocument(c *cli.Context, api *client.Client, asked string, req *ssm.SendCommandRequest) error {
	_, err := bindAndParse(c, api, asked, req)
	return err
}

// bindAndWarn is bindDocument, and prints where the result will differ from SSM's.
func (e *env) bindAndWarn(c *cli.Context, api *client.Client, asked string, req *ssm.SendCommandRequest) error {
	d, err := bindAndParse(c, api, asked, req)
	if err == nil {
		e.notes(document.Warnings(d, req.Parameters))
	}
	return err
}

func bindAndParse(c *cli.Context, api *client.Client, asked string, req *ssm.SendCommandRequest) (*document.Document, error) {
	types := map[string]string{} // of the stored parameters that were read
	read := func(kind, asked string) ([]byte, error) {
		n := documents
		switch kind {
		case document.StoredTypes:
			return []byte(types[asked]), nil
		case document.Stored:
			n = parameters
		}
		if n == documents && definition.BuiltIn(asked) {
			v, err := builtInDocument(asked)
			if err != nil {
				return nil, err
			}
			return v.Bytes(), nil
		}
		v, err := findDefinition(c, api, n, asked)
		if n == documents && fleet.KindOf(err) == fleet.NotFound && document.Equivalent(asked) != "" {
			_, err = builtInDocument(asked) // some of AWS's names are not reserved
		}
		if err != nil {
			return nil, err
		}
		_, selector := fleet.CutSelector(asked)
		req.Uses = append(req.Uses, ssm.Use{Type: n.typ, Name: v.Name, Selector: selector, Version: v.Version, SHA256: v.SHA256})
		if n == parameters {
			types[asked] = v.Attributes[definition.ParameterType]
		}
		if isSecret(v.Attributes) {
			return []byte(document.SecretMark(v.Name, v.Version)), nil
		}
		return v.Bytes(), nil
	}
	asked = document.NameOf(asked)
	content, err := read(document.Documents, withBuiltInVersion(asked, req.Parameters))
	if err != nil {
		return nil, err
	}
	req.DocumentName, _ = fleet.CutSelector(asked)
	req.DocumentHash, req.DocumentHashType = fleet.Sum(content).String(), "Sha256"
	if len(req.Uses) > 0 {
		req.DocumentVersion = fmt.Sprint(req.Uses[0].Version)
	}
	d, err := document.Parse(content)
	if err != nil {
		return nil, err
	}
	req.Parameters, err = document.Bind(d, req.Parameters, read)
	return d, err
}

// bindPatches puts into a request of patch.Document what its hosts go by.
func (e *env) bindPatches(c *cli.Context, api *client.Client, req *ssm.SendCommandRequest, nodes []fleet.NodeView) error {
	if chosen := req.Parameters["Baselines"]; definition.IsBound(chosen) { // so that a rerun keeps the choice
		req.Parameters["Baselines"] = append(slices.Clip(chosen), definition.ExplicitBaselines)
	}
	if err := api.BindBaselines(c.Context, req, nodes); err != nil {
		return err
	}
	if !delaysApproval(req.Parameters) {
		return nil
	}
	var a fleet.QueryInventoryResult
	if err := api.Call(c.Context, "QueryInventory", fleet.QueryInventoryRequest{Query: patch.AskFirstSeen}, &a); err != nil {
		e.notes([]string{"days count from when each host saw a version itself: " + err.Error()})
		return nil
	}
	for _, row := range a.Rows {
		req.Parameters["FirstSeen"] = append(req.Parameters["FirstSeen"], cellText(row[0]))
	}
	return nil
}

// delaysApproval reports whether a baseline in the parameters approves by date.
func delaysApproval(parameters map[string][]string) bool {
	texts := slices.Clone(parameters["BaselineOverride"])
	for _, entry := range parameters["Baselines"] {
		_, _, content := definition.Carried(entry)
		texts = append(texts, string(content))
	}
	return slices.ContainsFunc(texts, func(text string) bool {
		b, err := definition.ParseBaseline([]byte(text))
		return err == nil && slices.ContainsFunc(b.Rules, func(r definition.Rule) bool { return r.AfterDays > 0 || !r.Until.IsZero() })
	})
}

// rebindPatches prepares the rerun of a patch command. Hosts get their current
// baselines unless the operator chose one, and have time to wait for their turn.
func (e *env) rebindPatches(c *cli.Context, api *client.Client, req *ssm.SendCommandRequest, nodes []fleet.NodeView) error {
	before := req.Parameters["Baselines"]
	if definition.IsBound(before) {
		delete(req.Parameters, "Baselines")
	}
	delete(req.Parameters, "FirstSeen")
	if err := e.bindPatches(c, api, req, nodes); err != nil {
		return err
	}
	if was, now := carriedNames(before), carriedNames(req.Parameters["Baselines"]); was != now {
		e.notes([]string{fmt.Sprintf("using the current stored baselines (%s); the original command used %s", now, was)})
	}
	if slices.Contains(req.Parameters["Operation"], patch.Install) && !c.IsSet("deliver-within") {
		req.TimeoutSeconds = int(patchDelivery.Seconds())
	}
	patchPace(req, len(nodes))
	return nil
}

// carriedNames lists the stored baselines in a Baselines parameter.
func carriedNames(entries []string) string {
	var names []string
	for _, entry := range entries {
		if name, _, _ := definition.Carried(entry); !definition.BuiltIn(name) && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return firstOf(strings.Join(names, ", "), "none")
}

// patchPace sees to it that hosts take an installation and wait for their turn: only so
// the quorum can keep those apart that stand in for each other. What is not said is as in
// SSM: 50 at once, until one fails.
func patchPace(req *ssm.SendCommandRequest, hosts int) {
	if !slices.Contains(req.Parameters["Operation"], patch.Install) || hosts < 2 {
		return
	}
	if req.MaxConcurrency == "" {
		req.MaxConcurrency = "50"
	}
	if req.MaxErrors == "" {
		req.MaxErrors = "0"
	}
	c := fleet.Command{MaxConcurrency: req.MaxConcurrency, MaxErrors: req.MaxErrors, Targets: make([]fleet.NodeID, hosts)}
	if !c.Staged() {
		req.MaxErrors = strconv.Itoa(hosts - 2)
	}
}
