package cli

import (
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/fleet"
	"fleet/node/spec/definition"
)

var baselines = &noun{
	typ: "Baseline", name: "baseline", example: "web", showAliases: []string{"get"},
	columns: []string{"SYSTEM", "FOR"},
	cells: func(v *fleet.DefinitionView) []string {
		b, err := definition.ParseBaseline(v.Bytes())
		if err != nil {
			return []string{"", ""}
		}
		if definition.BuiltIn(v.Name) {
			return []string{b.OperatingSystem, "hosts without a stored baseline"}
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

func (e *env) baselinePut(c *cli.Context) error {
	return e.putFiles(c, baselines, definition.CheckBaselineName, func(path string, content []byte) (string, error) {
		b, err := definition.ParseBaseline(content)
		if err != nil {
			return "", fleet.Errorf(fleet.Invalid, "%s: %w", path, err)
		}
		e.baselineWarnings(path, content)
		return fmt.Sprintf("%s, %s, for %s", b.OperatingSystem, count(len(b.Rules), "rule"), baselineHosts(b)), nil
	})
}

// baselineWarnings prints the parts of a valid baseline that can never match.
func (e *env) baselineWarnings(path string, content []byte) {
	if b, err := definition.ParseBaseline(content); err == nil {
		for _, flaw := range b.Flaws() {
			e.queryWarnings(path + ": " + flaw + "; hosts with this baseline will be unknown")
		}
	}
}
