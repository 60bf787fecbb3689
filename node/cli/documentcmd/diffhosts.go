package documentcmd

// This file has "fleet diff --hosts".

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/operator/associations"
	"fleet/node/operator/folders"
	"fleet/node/spec/nodeset"
)

// hostsResult is the JSON output.
type hostsResult struct {
	*folders.Plan
	Hosts []associations.Preview `json:"Hosts"`
}

func diffHosts(env *cmdenv.Env, c *cli.Context, api *client.Client, plan *folders.Plan) error {
	previews, err := plan.PreviewHosts(c.Context, func(association string, hosts int) {
		fmt.Fprintf(env.Err, "checking association %s on %s\n", association, display.Count(hosts, "host"))
	})
	if err != nil {
		return err
	}

	counts := map[associations.Verdict]int{}
	var mayChange []string
	for _, p := range previews {
		counts[p.Status]++
		if p.Status != associations.NoChange {
			mayChange = append(mayChange, p.Host)
		}
	}
	slices.Sort(mayChange)

	err = env.Print(c, cmdenv.Result{
		Value: hostsResult{Plan: plan, Hosts: previews},
		Names: slices.Compact(mayChange),
		Table: func(w io.Writer) { printPreviews(w, plan, previews) },
	})
	if err != nil {
		return err
	}
	env.Tellf("%s: %d would change, %d unchanged, %d not fully checked, %d failed\n", display.Count(len(previews), "check"),
		counts[associations.WouldChange], counts[associations.NoChange], counts[associations.NotChecked], counts[associations.CheckFailed])
	env.WarningLines(plan.Warnings())
	if len(plan.Changes) > 0 {
		warnOfChanges(env, c, api, plan)
	}

	switch {
	case counts[associations.CheckFailed] > 0:
		return cmdenv.ExitError(cmdenv.ExitSome)
	case counts[associations.NotChecked] > 0 || len(plan.Skipped) > 0:
		return cmdenv.ExitError(cmdenv.ExitPart) // there may be more differences
	case counts[associations.WouldChange] > 0 || len(plan.Changes) > 0:
		return cmdenv.ExitError(cmdenv.ExitFailed) // like diff(1)
	}
	return nil
}

// printPreviews lists the changed definitions, and then each distinct result with its hosts.
func printPreviews(w io.Writer, plan *folders.Plan, previews []associations.Preview) {
	for _, change := range plan.Changes {
		fmt.Fprintln(w, display.EscapeCell(change.String()))
	}

	type result struct{ association, text string }
	var order []result
	hosts := map[result][]string{}
	for _, p := range previews {
		r := result{p.Association, previewText(&p)}
		if hosts[r] == nil {
			order = append(order, r)
		}
		hosts[r] = append(hosts[r], p.Host)
	}

	for _, r := range order {
		fmt.Fprintf(w, "association %s on %s:\n%s", r.association, nodeset.Fold(hosts[r]), r.text)
	}
}

// previewText returns a host's result as indented lines.
func previewText(p *associations.Preview) string {
	var text strings.Builder
	add := func(line string) { fmt.Fprintln(&text, "    "+display.Escape(line)) }

	if p.Status == associations.NoChange {
		add("no change")
	}
	for _, change := range p.Changes {
		add("would change: " + change)
	}
	for _, reason := range p.NotChecked {
		add("not checked: " + reason)
	}
	if p.Status == associations.CheckFailed {
		add("failed: " + p.Error)
	}
	for line := range strings.Lines(p.Diff) {
		add(strings.TrimSuffix(line, "\n"))
	}
	return text.String()
}
