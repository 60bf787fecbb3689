package cli

import (
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/spec/bind"
	"fleet/node/spec/definition"
)

var baselines = &noun{
	typ: "Baseline", name: "baseline", example: "web", showAliases: []string{"get"},
	builtInNames: definition.PredefinedBaselines, builtIn: bind.BuiltInBaseline,
	columns: []string{"SYSTEM", "FOR"},
	cells: func(v *fleet.DefinitionView) []string {
		b, err := definition.ParseBaseline(v.Bytes())
		if err != nil {
			return []string{"", ""}
		}
		if definition.BuiltIn(v.Name) {
			return []string{b.OperatingSystem, "hosts without a stored baseline"}
		}
		return []string{b.OperatingSystem, definitions.BaselineHosts(b)}
	},
	show: func(w io.Writer, v *fleet.DefinitionView) { fmt.Fprintf(w, "\n%s", escape(v.Content)) },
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
	}, 1, -1, func(c *cli.Context) error {
		return e.putFiles(c, baselines, definition.CheckBaselineName, e.checkBaseline)
	})
	return &cli.Command{
		Name: "baseline", Aliases: []string{"baselines"}, Category: categoryNouns, Usage: "which patches hosts are to have, kept under a name with versions",
		Subcommands: append([]*cli.Command{put}, e.definitionVerbs(baselines)...),
	}
}

func (e *env) checkBaseline(path string, content []byte) (string, error) {
	summary, warnings, err := definitions.CheckBaseline(path, content)
	e.queryWarnings(warnings...)
	return summary, err
}
