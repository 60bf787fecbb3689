package runbookcmd

// How runbooks and their runs are printed.

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/cli/remoterun"
	"fleet/node/fleet"
	"fleet/node/operator/runbooks"
	"fleet/node/spec/runbook"
)

func runbookShow(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	reference := c.Args().First()
	run, err := runbooks.Runs.FindRun(c.Context, api, reference)
	switch {
	case err != nil:
		return err
	case run == nil && opt.Follow.Get(c):
		return cmdenv.Usagef("--follow requires the ID of a run").WithHint("list runs with: fleet runbook history")
	case run != nil && defverbs.Opt.Content.Get(c):
		return cmdenv.Usagef("--content requires the name of a runbook").WithHint("fleet runbook show %s:%d --content", run.Name, run.Version)
	case opt.Follow.Get(c):
		return remoterun.FollowRunbook(env, c, api, run.ExecutionId)
	case run != nil:
		return remoterun.PrintRunbookRun(env, c, api, run)
	}
	return showDefinition(env, c, api, reference)
}

// showDefinition shows the runbook version that reference names.
func showDefinition(env *cmdenv.Env, c *cli.Context, api *client.Client, reference string) error {
	// --content needs only the stored text, so it works even if that cannot be parsed.
	v, rb, err := runbooks.Content(c.Context, api, reference)
	if v != nil && defverbs.Opt.Content.Get(c) {
		_, err = env.Out.Write(v.Bytes())
		return err
	}
	if err != nil {
		return err
	}

	state, err := runbooks.State(c.Context, api, v.Name)
	if err != nil {
		return err
	}
	pins, err := runbooks.PinsOf(v)
	if err != nil {
		return err
	}
	defer env.WarningLines(append(runbooks.Problems(state), pausedWarnings(state)...)) // below the result

	value := struct {
		fleet.RunbookView
		Definition *fleet.DefinitionView `json:"Definition"` // the version that was asked for
	}{*state, v}
	return env.Print(c, cmdenv.Result{Value: value, Names: []string{v.Name}, Table: func(w io.Writer) {
		parameters, needed := remoterun.ParameterTable(rb.Parameters)
		var last, runsAs string
		if state.Last != nil {
			last = display.ShortRunID(state.Last) + " " + lastRunText(state.Last)
		}
		if v.Version == state.Version {
			runsAs = runsAsText(state)
		}

		hostName := remoterun.HostNamer(c, api)
		display.WriteProperties(w,
			"name", v.Name,
			"description", display.FirstLine(rb.Description),
			"version", defverbs.VersionText(v),
			"labels", strings.Join(v.Labels, " "),
			"changed", display.Date(v.Modified),
			"owner", cmdenv.FirstOf(v.Attributes[fleet.OwnerAttribute], string(v.Operator)),
			"permissions", cmdenv.FirstOf(runsAs, "runs as whoever starts it"),
			"host", hostName(v.Attributes[runbook.HostAttribute]),
			"outputs", strings.Join(rb.Outputs, " "),
			"last run", last,
			"run it", "fleet runbook run "+reference+needed)
		display.WriteTables(w, parameters, runbookSteps(rb), runbookTriggers(rb), runbookPins(pins))
	}})
}

func runbookSteps(rb *runbook.Runbook) *display.Table {
	t := display.NewTable("STEP", "ACTION", "ATTEMPTS", "ON FAILURE", "DESCRIPTION")
	for _, s := range rb.Steps {
		name := s.Name
		for loop := s.Loop; loop != nil; loop = loop.Loop {
			name = "  " + name
		}

		onFailure := "abort"
		if s.OnFailure != nil {
			onFailure = "step " + s.OnFailure.Name
		} else if s.Continue {
			onFailure = "continue"
		}
		t.Add(name, s.Action, fmt.Sprint(s.MaxAttempts), onFailure, display.FirstLine(s.Description))
	}
	return t
}

func runbookTriggers(rb *runbook.Runbook) *display.Table {
	t := display.NewTable("TRIGGER", "PER HOUR", "PATTERN")
	for i, trigger := range rb.Triggers {
		t.Add(fmt.Sprint(i+1), fmt.Sprint(trigger.PerHour), trigger.Pattern)
	}
	return t
}

func runbookPins(pins runbook.Pins) *display.Table {
	t := display.NewTable("PINNED", "TYPE", "VERSION")
	for _, key := range slices.Sorted(maps.Keys(pins)) {
		typ, name, _ := strings.Cut(key, "/")
		t.Add(name, strings.ToLower(typ), fmt.Sprint(pins[key].Version))
	}
	return t
}

// runsAsText describes which runs of a runbook use its owner's permissions: all, or only
// triggered ones. It returns "" if none do.
func runsAsText(v *fleet.RunbookView) string {
	switch {
	case v.Delegated:
		return "runs as " + string(v.Owner)
	case v.Triggers > 0:
		return "triggers run as " + string(v.Owner)
	}
	return ""
}

func triggersText(v *fleet.RunbookView) string {
	if v.Paused {
		return fmt.Sprintf("%d (paused)", v.Triggers)
	}
	return fmt.Sprint(v.Triggers)
}

func lastRunText(r *fleet.ExecutionView) string {
	if r == nil {
		return ""
	}
	return display.Date(r.Due) + " " + string(r.Status)
}
