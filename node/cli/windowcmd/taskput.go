package windowcmd

// What "window put" and "state put" share.

import (
	"math"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/kit"
	"fleet/node/cli/sending"
	"fleet/node/cli/stored"
	"fleet/node/fleet"
	"fleet/node/operator/rollout"
	"fleet/node/operator/run"
	"fleet/node/operator/windows"
)

// ReadPutLine reads the arguments of "window put" or "state put". content lists the flags that
// define the content, and so cannot be combined with a file.
func ReadPutLine(c *cli.Context, noun string, content []cli.Flag) (stored.PutLine, error) {
	l := stored.PutLine{Noun: noun, Path: opt.File.Get(c)}
	words := c.Args().Slice()
	if i := slices.Index(words, "--"); i >= 0 {
		words, l.Command = words[:i], words[i+1:]
	}
	if len(words) > 0 {
		l.Name, l.Parameters = words[0], words[1:]
	}
	if !opt.File.IsSet(c) && slices.Contains([]string{".yaml", ".yml", ".json"}, filepath.Ext(l.Name)) {
		l.Path, l.Name = l.Name, "" // as in "fleet document put FILE"
	}

	takesParameters := sending.Opt.Document.IsSet(c) || stored.Opt.Runbook.IsSet(c)
	for _, word := range l.Parameters {
		if !takesParameters || !strings.Contains(word, "=") {
			return l, kit.Usagef("unexpected argument %.80q", word).
				WithHint("put a command after --, and separate hosts with commas: --node web1,web2")
		}
	}

	defined := len(l.Command) > 0 || slices.ContainsFunc(content, func(f cli.Flag) bool { return c.IsSet(f.Names()[0]) })
	l.OwnerOnly = !defined && kit.Opt.Owner.IsSet(c)
	switch {
	case l.Path != "" && defined:
		return l, kit.Usagef("%s defines the whole %s: only --owner and --paused can be added", l.Path, noun)
	case l.Path == "" && l.Name == "":
		command := kit.CommandName(c)
		return l, kit.Usagef("fleet %s requires a NAME or --file FILE", command).WithHint("fleet %s --help", command)
	}
	return l, nil
}

func TaskScriptFlags() []cli.Flag {
	return kit.Flags([]cli.Flag{
		sending.Opt.Script.Define("run the script in `FILE` (- for stdin); the words after -- are its arguments"),
		sending.Opt.Shell.Default(run.Auto).Define("`SHELL` for the command: auto, sh, bash or powershell"),
		sending.Opt.Env.Define("set the command's environment variable `NAME=VALUE`; repeatable; not for secrets", "e"),
		sending.Opt.Workdir.Define("run the command in `DIRECTORY`"),
	}, kit.ArgsFlag())
}

// TasksOfFlags returns the hosts and the tasks that the flags define, with their rate control.
func TasksOfFlags(env *kit.Env, c *cli.Context, l stored.PutLine) ([]fleet.WindowTarget, []fleet.WindowTask, error) {
	patches := opt.Patch.Get(c) || opt.Scan.Get(c)
	hasCommand := sending.Opt.Script.IsSet(c) || len(l.Command) > 0
	onlyRunbook := stored.Opt.Runbook.IsSet(c) && !patches && !hasCommand

	// Without --each, a runbook runs once and needs no hosts.
	var selected []fleet.WindowTarget
	if !onlyRunbook || stored.Opt.Each.IsSet(c) {
		hosts, err := kit.ReadSelection(c)
		if err != nil {
			return nil, nil, err
		}
		selected = []fleet.WindowTarget{{
			All:     hosts.All,
			Labels:  hosts.Labels,
			Without: hosts.Without,
			Nodes:   hosts.Sets,
			Exclude: hosts.Exclude,
		}}
	}

	tasks, err := windowTasks(env, c, l.Parameters, l.Command)
	if err != nil {
		return nil, nil, err
	}
	if err := sending.CheckRateControl(c); err != nil {
		return nil, nil, err
	}
	var canary rollout.Options
	if err := sending.ReadCanary(c, &canary, 0, math.MaxInt, "of 0 or more"); err != nil {
		return nil, nil, err
	}

	for i := range tasks {
		t := &tasks[i]
		t.Priority = i + 1
		t.StopOnFailure = opt.StopOnFailure.Get(c)
		if !windows.RunsOnce(t) {
			t.MaxConcurrency = sending.Opt.Concurrency.Get(c)
			t.MaxErrors = sending.Opt.MaxErrors.Get(c)
		}
		if t.Runbook != "" {
			continue
		}

		t.DeliverWithin = sending.Opt.DeliverWithin.Get(c)
		if sending.Opt.Canary.IsSet(c) {
			t.Canary = canary.Canary
		}
		if canary.CanarySets != nil {
			t.CanaryHosts = &fleet.WindowTarget{Nodes: canary.CanarySets}
		}
	}
	return selected, tasks, nil
}
