package querycmd

import (
	"fmt"
	"io"
	"path/filepath"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/compliance"
	"fleet/node/operator/definitions"
	"fleet/node/spec/definition"
	"fleet/raftfsm/entry"
)

// This file implements "fleet rule". A rule is a stored SQL query that returns the hosts that
// violate it. "fleet compliance" evaluates the rules.

var rules = &defverbs.Noun{
	Type: definition.RuleType, Name: "rule", Example: "old-openssl",
	Columns: []string{"SEVERITY", "TITLE"},
	Cells: func(v *fleet.DefinitionView) []string {
		r, _ := definition.ParseRule(v.Bytes()) // on error, show the fields that parsed
		return []string{strings.ToLower(r.Severity), r.Title}
	},
	Show: func(w io.Writer, v *fleet.DefinitionView) { fmt.Fprintln(w, "\n"+display.Escape(v.Content)) },
}

// RuleCommand returns "fleet rule".
func RuleCommand(env *cmdenv.Env) *cli.Command {
	put := env.Leaf(&cli.Command{
		Name: "put", ArgsUsage: "FILE...", Usage: "create or update rules from SQL files",
		Description: `Runs each rule once, then stores it under the name of its file. The query must return
the non-compliant hosts in the column "node". Comments set the title and severity:

  -- title: OpenSSL has the fixed version
  -- severity: high
  SELECT node FROM application WHERE name = 'openssl' AND version < '3.0.17'

Severities are critical, high, medium, low, informational and unspecified.

Examples:
  fleet rule put old-openssl.sql
  fleet rule put - --name old-openssl < question.sql` + cmdenv.RequestExits,
		Flags: cmdenv.Flags([]cli.Flag{
			defverbs.Opt.Name.Define("rule `NAME`, instead of the file name (one file only)"),
		}, cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.MinArgs(1), rulePut)

	return &cli.Command{
		Name: "rule", Aliases: []string{"rules"}, Category: cmdenv.CategoryNouns, Usage: "manage compliance rules",
		Subcommands: append([]*cli.Command{put}, defverbs.DefinitionVerbs(env, rules)...),
	}
}

// readRuleFiles validates the files in the arguments, and returns a new rule version for each.
func readRuleFiles(env *cmdenv.Env, c *cli.Context) ([]client.Change, error) {
	var items []client.Change
	for _, path := range c.Args().Slice() {
		name := defverbs.Opt.Name.Get(c)
		switch {
		case name != "" && c.Args().Len() > 1:
			return nil, cmdenv.Usagef("--name requires a single file")
		case name == "" && path == "-":
			return nil, cmdenv.Usagef("--name is required to read a rule from stdin")
		case name == "":
			name = strings.TrimSuffix(filepath.Base(path), filepath.Ext(path))
		}

		b, err := env.ReadInput(path, entry.MaxDocument)
		if err != nil {
			return nil, err
		}
		if err := definitions.Check(rules.Type, name, b, nil); err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		items = append(items, definitions.NewVersion(name, b, nil))
	}
	return items, nil
}

func rulePut(env *cmdenv.Env, c *cli.Context) error {
	items, err := readRuleFiles(env, c)
	if err != nil {
		return err
	}

	api, err := env.Connect(c)
	if err != nil {
		return err
	}
	defer api.Close()

	// Run all queries first, so that no rule is stored if one of them fails.
	const currentData = "" // instead of a past day
	summaries := map[string]string{}
	for _, rule := range items {
		result, err := compliance.Judge(c.Context, api, currentData, rule.Name, rule.Content)
		if err != nil {
			return fmt.Errorf("%s: %w", rule.Name, err)
		}
		defverbs.PrintRuleWarnings(env, result)
		violators := display.Count(len(result.NonCompliant), "host")
		summaries[rule.Name] = fmt.Sprintf("%s not compliant, %d unknown", violators, len(result.Unknown))
	}

	done, err := definitions.Put(c.Context, api, rules.Type, items, nil)
	if err != nil {
		return err
	}
	defverbs.WarnOfPinnedPuts(env, c, api, rules.Type, done)
	return defverbs.PrintPut(env, c, done, func(name string) string { return summaries[name] })
}
