package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/definition"
	"fleet/node/fleet"
	"fleet/node/patch"
	"fleet/node/ssm"
)

var baselines = &noun{
	typ: "Baseline", name: "baseline", example: "web", showAliases: []string{"get"},
	columns: []string{"SYSTEM", "FOR"},
	cells: func(v *fleet.DefinitionView) []string {
		b, err := definition.ParseBaseline(v.Bytes())
		if err != nil {
			return []string{"", ""}
		}
		return []string{b.OperatingSystem, baselineHosts(b)}
	},
	show: func(w io.Writer, v *fleet.DefinitionView) { fmt.Fprintf(w, "\n%s", escape(v.Content)) },
}

// baselineHosts says who has a baseline.
func baselineHosts(b *definition.Baseline) string {
	var parts []string
	if len(b.PatchGroups) > 0 {
		parts = append(parts, "group "+strings.Join(b.PatchGroups, ", "))
	}
	if b.Default {
		parts = append(parts, "all others")
	}
	if len(parts) == 0 {
		return "who names it"
	}
	return strings.Join(parts, "; ")
}

func (e *env) baselineCommand() *cli.Command {
	put := leaf(&cli.Command{
		Name: "put", ArgsUsage: "FILE...", Usage: "keep patch baselines, or new versions of them",
		Description: `A baseline says which patches hosts are to have: SSM's, in JSON or YAML, as "aws
ssm get-patch-baseline" prints it, or shorter:

  kind: baseline
  OperatingSystem: DEBIAN
  PatchGroups: [web]              # hosts with the label PatchGroup=web
  ApprovalRules:
    - Classification: Security
      ApproveAfterDays: 3
  RejectedPatches: [nginx]

With DefaultBaseline: true it is for all hosts of its system that no group has.
Without one they have SSM's own: fleet baseline show AWS-DebianDefaultPatchBaseline.
Its name is that of the file without its ending.

Examples:
  fleet baseline put web.yaml
  fleet baseline put --name web - < baseline.json` + definitionExits,
		Flags: flags([]cli.Flag{&cli.StringFlag{Name: "name", Usage: "`NAME` of the baseline, of one file"}}, outputFlag(), clientFlags(), timeoutFlag()),
	}, 1, -1, e.baselinePut)
	return &cli.Command{
		Name: "baseline", Aliases: []string{"baselines"}, Category: categoryNouns, Usage: "which patches hosts are to have, kept under a name with versions",
		Subcommands: append([]*cli.Command{put}, e.definitionVerbs(baselines)...),
	}
}

// builtInBaseline finds a baseline that needs no creating.
func builtInBaseline(asked string) (*fleet.DefinitionView, error) {
	name, selector := fleet.CutSelector(asked)
	content, ok := definition.PredefinedBaseline(name)
	if !ok || selector != "" && selector != "1" {
		return nil, fleet.Errorf(fleet.NotFound, "there is no baseline %q", asked).
			WithHint("those that need no creating: %s", strings.Join(definition.PredefinedBaselines(), ", "))
	}
	v := &fleet.DefinitionView{Name: name, Version: 1, Newest: 1, SHA256: fleet.Sum(content).String()}
	v.SetBytes(content)
	return v, nil
}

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

func (e *env) baselinePut(c *cli.Context) error {
	return e.putFiles(c, baselines, definition.CheckBaselineName, func(path string, content []byte) (string, error) {
		b, err := definition.ParseBaseline(content)
		if err != nil {
			return "", fleet.Errorf(fleet.Invalid, "%s: %w", path, err)
		}
		return fmt.Sprintf("%s, %s, for %s", b.OperatingSystem, count(len(b.Rules), "rule"), baselineHosts(b)), nil
	})
}
