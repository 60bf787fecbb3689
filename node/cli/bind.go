package cli

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/definition"
	"fleet/node/fleet"
	"fleet/node/patch"
	"fleet/node/ssm"
)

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
