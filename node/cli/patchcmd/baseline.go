package patchcmd

import (
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/definition"
)

var baselines = &defverbs.Noun{
	Type: "Baseline", Name: "baseline", Example: "web", ShowAliases: []string{"get"},
	BuiltInNames: definition.PredefinedBaselines, BuiltIn: commandbuild.BuiltInBaseline,
	Columns: []string{"SYSTEM", "FOR"},
	Cells: func(v *fleet.DefinitionView) []string {
		b, err := definition.ParseBaseline(v.Bytes())
		if err != nil {
			return []string{"", ""}
		}
		if definition.BuiltIn(v.Name) && !definition.OptionalBaseline(v.Name) {
			return []string{b.OperatingSystem, "hosts without a stored baseline"}
		}
		return []string{b.OperatingSystem, definitions.BaselineHosts(b)}
	},
	Show: func(w io.Writer, v *fleet.DefinitionView) { fmt.Fprintf(w, "\n%s", display.Escape(v.Content)) },
}

// BaselineCommand returns "fleet baseline".
func BaselineCommand(env *cmdenv.Env) *cli.Command {
	put := env.Leaf(&cli.Command{
		Name: "put", ArgsUsage: "FILE...", Usage: "create or update patch baselines",
		Description: `Stores patch baselines, which define the patches that hosts must have. Use the JSON
or YAML output of "aws ssm get-patch-baseline", or this short form:

  kind: baseline
  OperatingSystem: DEBIAN
  PatchGroups: [web]              # hosts with the label PatchGroup=web
  ApprovalRules:
    - Classification: Security
      ApproveAfterDays: 3
  RejectedPatches: [nginx]

The name is the file name without its extension. DefaultBaseline: true covers all
hosts of that OS that no patch group covers. By default, hosts use SSM's predefined
baselines: fleet baseline show AWS-DebianDefaultPatchBaseline.

Examples:
  fleet baseline put web.yaml
  fleet baseline put --name web - < baseline.json` + cmdenv.RequestExits,
		Flags: cmdenv.Flags([]cli.Flag{
			defverbs.Opt.Name.Define("baseline `NAME`, instead of the file name (one file only)"),
		}, cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.MinArgs(1), func(env *cmdenv.Env, c *cli.Context) error {
		return defverbs.PutFiles(env, c, baselines, definition.CheckBaselineName, func(path string, content []byte) (string, error) {
			return defverbs.CheckBaseline(env, path, content)
		})
	})

	return &cli.Command{
		Name: "baseline", Aliases: []string{"baselines"}, Category: cmdenv.CategoryNouns, Usage: "manage patch baselines",
		Subcommands: append([]*cli.Command{put}, defverbs.DefinitionVerbs(env, baselines)...),
	}
}
