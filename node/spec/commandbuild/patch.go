package commandbuild

// A baseline selects the patches that a host should have. Hosts get it with the command, in the
// parameter Baselines of a patch document.
//
// A patch document can also run as a step of another document. The request then "carries" a copy of
// it in the parameter document.Documents: a line with its name, followed by its content.

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/ssm"
)

// NeedsBaselines reports whether a request runs a patch document, directly or as a
// step, without naming a baseline itself.
func NeedsBaselines(req *ssm.SendCommandRequest) bool {
	return patchesDirectly(req) || slices.ContainsFunc(req.Parameters[document.Documents], isPatchDocument)
}

// patchesDirectly reports whether a request's own document is a patch document that has no baseline yet.
func patchesDirectly(req *ssm.SendCommandRequest) bool {
	if !document.Patches(req.DocumentName) || len(req.Parameters["Baselines"]) > 0 {
		return false
	}
	override := strings.Join(req.Parameters["BaselineOverride"], "") // one value, or none
	return strings.TrimSpace(override) == ""
}

// Baselines adds the stored baselines that apply to nodes to a request that needs them.
func Baselines(req *ssm.SendCommandRequest, stored []fleet.DefinitionView, nodes []fleet.NodeView) error {
	groups := map[fleet.NodeID]string{}
	for _, n := range nodes {
		groups[n.InstanceId] = n.Labels[definition.PatchGroup]
	}
	entries, err := definition.BindBaselines(stored, groups)
	if err != nil {
		return err
	}
	if len(entries) == 0 {
		return nil
	}

	parameters := map[string][]string{} // copy, because the caller may reuse its map
	maps.Copy(parameters, req.Parameters)
	if patchesDirectly(req) {
		parameters["Baselines"] = entries
	}

	// The request carries the documents that its steps run. Give each patch document the baselines too.
	carried := slices.Clone(req.Parameters[document.Documents])
	for i := range carried {
		if isPatchDocument(carried[i]) {
			carried[i], err = withDefaultBaselines(carried[i], entries)
			if err != nil {
				return err
			}
			parameters[document.Documents] = carried
		}
	}
	req.Parameters = parameters
	return nil
}

// isPatchDocument reports whether a carried document is an unmodified version of
// a built-in patch document.
func isPatchDocument(carried string) bool {
	_, content, _ := strings.Cut(carried, "\n")
	digest := fleet.Sum([]byte(content)).String()
	for _, name := range document.PatchDocuments {
		if _, _, found := document.BuiltinByDigest(name, digest); found {
			return true
		}
	}
	return false
}

// withDefaultBaselines sets the default of the Baselines parameter in a carried
// patch document. The calling step is part of a stored document and cannot be
// changed; a default works on hosts of every release, and the step can override it.
func withDefaultBaselines(carried string, entries []string) (string, error) {
	list, err := json.Marshal(entries)
	if err != nil {
		return "", err
	}

	// Fill in the list in:
	//
	//	"Baselines": { ... "default": [] ... }
	//
	// isPatchDocument has verified that this is the built-in text, so both searches succeed.
	at := strings.Index(carried, `"Baselines": {`)
	head, rest := carried[:at], carried[at:]
	carried = head + strings.Replace(rest, `"default": []`, `"default": `+string(list), 1)
	if len(carried) > document.MaxContent {
		return "", fleet.Errorf(fleet.TooLarge, "the patch baselines of these hosts (%d bytes) do not fit into a nested document", len(list)).
			WithHint("select fewer hosts, or run %s directly", definition.PatchDocument)
	}
	return carried, nil
}

// PatchOrder enables rate control for a patch installation, so that the leader can avoid
// patching redundant hosts at the same time. Unset limits get SSM's defaults: 50 hosts at a
// time, until one fails.
func PatchOrder(req *ssm.SendCommandRequest, hosts int) {
	if slices.Contains(req.Parameters["Operation"], "Install") {
		TakeTurns(req, hosts)
	}
}

// TakeTurns enables rate control as PatchOrder does, but without checking that the request's
// operation is Install.
func TakeTurns(req *ssm.SendCommandRequest, hosts int) {
	if hosts < 2 {
		return
	}
	req.MaxConcurrency = cmp.Or(req.MaxConcurrency, "50")
	req.MaxErrors = cmp.Or(req.MaxErrors, "0")

	// Hosts wait for the leader to release them only if the command is "staged", which requires a
	// limit that can take effect. The highest such error limit is hosts-2: it is exceeded when all
	// hosts but one have failed, which still leaves one to stop. Staged needs only the number of targets.
	c := fleet.Command{MaxConcurrency: req.MaxConcurrency, MaxErrors: req.MaxErrors, Targets: make([]fleet.NodeID, hosts)}
	if !c.Staged() {
		req.MaxErrors = strconv.Itoa(hosts - 2)
	}
}
