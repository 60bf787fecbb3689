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
	if err := bindBaselines(c, api, req, nodes); err != nil {
		return err
	}
	delays := func(text string) bool {
		return strings.Contains(text, "ApproveAfterDays") || strings.Contains(text, "ApproveUntilDate")
	}
	if !slices.ContainsFunc(slices.Concat(req.Parameters["Baselines"], req.Parameters["BaselineOverride"]), delays) {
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

// bindBaselines puts into a request of patch.Document the baselines of the hosts that it
// goes to: those of their group, and those for all others of a system. What it carries is
// signed, so no host has to ask anybody. Nothing is put in where the request names one.
func bindBaselines(c *cli.Context, api *client.Client, req *ssm.SendCommandRequest, nodes []fleet.NodeView) error {
	if len(req.Parameters["BaselineOverride"]) > 0 || len(req.Parameters["Baselines"]) > 0 {
		return nil
	}
	all, err := api.Definitions(c.Context, fleet.DescribeDefinitionsRequest{Type: baselines.typ, Contents: true})
	if err != nil || len(all.Definitions) == 0 {
		return err
	}
	type claim struct{ group, system string }
	claims := map[claim]string{}
	var groups, others []string
	for i := range all.Definitions {
		v := &all.Definitions[i]
		b, err := definition.ParseBaseline(v.Bytes())
		if err != nil {
			return fmt.Errorf("baseline %s: %w", v.Name, err)
		}
		of := slices.Clone(b.PatchGroups)
		if b.Default {
			of = append(of, "")
		}
		for _, group := range of {
			at := claim{group, b.OperatingSystem}
			if other := claims[at]; other != "" {
				what := "the patch group " + group
				if group == "" {
					what = "all others"
				}
				return fleet.Errorf(fleet.Invalid, "the baselines %s and %s are both for %s of %s", other, v.Name, what, b.OperatingSystem).
					WithHint("take it out of one of them: fleet baseline show %s --content", v.Name)
			}
			claims[at] = v.Name
		}
		var hosts []fleet.NodeID
		for _, n := range nodes {
			if slices.Contains(b.PatchGroups, n.Labels[definition.PatchGroup]) {
				hosts = append(hosts, n.InstanceId)
			}
		}
		name := fmt.Sprintf("%s:%d", v.Name, v.Version)
		if len(hosts) > 0 {
			slices.Sort(hosts)
			groups = append(groups, patch.Carry(name, hosts, v.Bytes()))
		}
		if b.Default {
			others = append(others, patch.Carry(name, nil, v.Bytes()))
		}
	}
	if len(groups)+len(others) > 0 {
		if req.Parameters == nil {
			req.Parameters = map[string][]string{}
		}
		req.Parameters["Baselines"] = slices.Concat(groups, others)
	}
	return nil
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
