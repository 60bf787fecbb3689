// Package taskflags turns the command line of "window put" and "state put" into hosts and tasks.
package taskflags

import (
	"maps"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/flagdef"
	"fleet/node/cli/patchflags"
	"fleet/node/cli/remoterun"
	"fleet/node/fleet"
	"fleet/node/operator/patching"
	"fleet/node/operator/rollout"
	"fleet/node/operator/run"
	"fleet/node/operator/windows"
	"fleet/node/spec/window"
)

// Opt has the flags that this package reads.
var Opt = flagdef.Bind[struct {
	FollowDocuments, Patch, Scan, StopOnFailure flagdef.Bool

	File, User flagdef.String
}]()

// ReadPutLine reads the arguments of "window put" or "state put", which have one of these forms:
//
//	NAME [KEY=VALUE...] [-- COMMAND...]
//	FILE.yaml
//
// content lists the flags that define the content, and so cannot be combined with a file.
func ReadPutLine(c *cli.Context, noun string, content []cli.Flag) (defverbs.PutLine, error) {
	l := defverbs.PutLine{Noun: noun, Path: Opt.File.Get(c)}
	words := c.Args().Slice()
	if i := slices.Index(words, "--"); i >= 0 {
		words, l.Command = words[:i], words[i+1:]
	}
	if len(words) > 0 {
		l.Name, l.Parameters = words[0], words[1:]
	}

	namesFile := slices.Contains([]string{".yaml", ".yml", ".json"}, filepath.Ext(l.Name))
	if namesFile && !Opt.File.IsSet(c) {
		l.Path, l.Name = l.Name, "" // as in "fleet document put FILE"
	}

	takesParameters := remoterun.Opt.Document.IsSet(c) || defverbs.Opt.Runbook.IsSet(c)
	for _, word := range l.Parameters {
		if !takesParameters || !strings.Contains(word, "=") {
			return l, cmdenv.Usagef("unexpected argument %.80q", word).
				WithHint("put a command after --, and separate hosts with commas: --node web1,web2")
		}
	}

	isSet := func(f cli.Flag) bool { return c.IsSet(f.Names()[0]) }
	definesContent := len(l.Command) > 0 || slices.ContainsFunc(content, isSet)
	l.OwnerOnly = !definesContent && cmdenv.Opt.Owner.IsSet(c)

	switch {
	case l.Path != "" && definesContent:
		return l, cmdenv.Usagef("%s defines the whole %s: only --owner and --paused can be added", l.Path, noun)
	case l.Path == "" && l.Name == "":
		command := cmdenv.CommandName(c)
		return l, cmdenv.Usagef("fleet %s requires a NAME or --file FILE", command).WithHint("fleet %s --help", command)
	}
	return l, nil
}

// ScriptFlags returns the flags of a task that runs a command or script.
func ScriptFlags() []cli.Flag {
	return cmdenv.Flags([]cli.Flag{
		remoterun.Opt.Script.Define("run the script in `FILE` (- for stdin); the words after -- are its arguments"),
		remoterun.Opt.Shell.Default(run.Auto).Define("`SHELL` for the command: auto, sh, bash or powershell"),
		remoterun.Opt.Env.Define("set the command's environment variable `NAME=VALUE`; repeatable; not for secrets", "e"),
		remoterun.Opt.Workdir.Define("run the command in `DIRECTORY`"),
	}, cmdenv.ArgsFlag())
}

// ReadTasks returns the hosts and the tasks that the flags define, with their rate control.
func ReadTasks(env *cmdenv.Env, c *cli.Context, l defverbs.PutLine) ([]fleet.WindowTarget, []fleet.WindowTask, error) {
	patches := Opt.Patch.Get(c) || Opt.Scan.Get(c)
	hasCommand := remoterun.Opt.Script.IsSet(c) || len(l.Command) > 0
	onlyRunbook := defverbs.Opt.Runbook.IsSet(c) && !patches && !hasCommand

	// Without --each, a runbook runs once and needs no hosts.
	var selected []fleet.WindowTarget
	if !onlyRunbook || defverbs.Opt.Each.IsSet(c) {
		hosts, err := cmdenv.ReadSelection(c)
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

	tasks, err := orderedTasks(env, c, l.Parameters, l.Command)
	if err != nil {
		return nil, nil, err
	}
	if err := remoterun.CheckRateControl(c); err != nil {
		return nil, nil, err
	}
	var canary rollout.Options
	if err := remoterun.ReadCanary(c, &canary, 0, math.MaxInt, "of 0 or more"); err != nil {
		return nil, nil, err
	}

	for i := range tasks {
		t := &tasks[i]
		t.Priority = i + 1
		t.StopOnFailure = Opt.StopOnFailure.Get(c)
		setRateControl(c, t, canary)
	}
	return selected, tasks, nil
}

// setRateControl gives a task the limits that apply to its kind. A runbook has no canaries and
// no delivery deadline. If it runs once instead of for each host, it has no limits at all.
func setRateControl(c *cli.Context, t *fleet.WindowTask, canary rollout.Options) {
	if !windows.RunsOnce(t) {
		t.MaxConcurrency = remoterun.Opt.Concurrency.Get(c)
		t.MaxErrors = remoterun.Opt.MaxErrors.Get(c)
	}
	if t.Runbook != "" {
		return
	}

	t.DeliverWithin = remoterun.Opt.DeliverWithin.Get(c)
	if remoterun.Opt.Canary.IsSet(c) { // otherwise the task keeps its default
		t.Canary = canary.Canary
	}
	if canary.CanarySets != nil {
		t.CanaryHosts = &fleet.WindowTarget{Nodes: canary.CanarySets}
	}
}

// orderedTasks returns the tasks that the flags define, in the order in which they run.
func orderedTasks(env *cmdenv.Env, c *cli.Context, parameters, command []string) (tasks []fleet.WindowTask, _ error) {
	if Opt.Patch.Get(c) || Opt.Scan.Get(c) {
		t, err := patchTask(c)
		if err != nil {
			return nil, err
		}
		tasks = append(tasks, t)
	}

	if remoterun.Opt.Document.IsSet(c) || defverbs.Opt.Runbook.IsSet(c) {
		values, err := remoterun.DocumentParameters(cmdenv.WithArgs(c, parameters))
		if err != nil {
			return nil, err
		}
		t := fleet.WindowTask{
			Name:            "document",
			Document:        remoterun.Opt.Document.Get(c),
			Parameters:      values,
			FollowDocuments: Opt.FollowDocuments.Get(c),
			RunAs:           Opt.User.Get(c),
		}
		if defverbs.Opt.Runbook.IsSet(c) {
			t.Name = "runbook"
			t.Runbook = defverbs.Opt.Runbook.Get(c)
			t.TargetParameter = defverbs.Opt.Each.Get(c)
			t.RunAs = "" // --user applies only to documents and commands
		}
		tasks = append(tasks, t)
	}

	if len(command) > 0 || remoterun.Opt.Script.IsSet(c) {
		script, err := remoterun.BuildScriptCommand(env, cmdenv.WithArgs(c, command), run.Options{})
		if err != nil {
			return nil, err
		}
		if input := script.SealedInput(); input != "" {
			return nil, cmdenv.Usagef("--env would store a secret where every reader can see it: %s", input).
				WithHint("store it with fleet param put --secret, and read it with fleet param exec; " +
					"set any other value with --env NAME=VALUE, or in the script")
		}

		// BuildScriptCommand puts the script in the parameter "commands", but a task has a field for it.
		values := maps.Clone(script.Parameters())
		delete(values, "commands")
		tasks = append(tasks, fleet.WindowTask{
			Name:       "command",
			Script:     strings.Join(script.Parameters()["commands"], "\n"),
			Parameters: values,
			RunAs:      Opt.User.Get(c),
		})
	}
	return tasks, nil
}

// patchTask returns the task of --patch or --scan. By default, only --patch has a canary.
func patchTask(c *cli.Context) (t fleet.WindowTask, _ error) {
	o, err := patchflags.ReadOptions(c)
	if err != nil {
		return t, err
	}

	t = fleet.WindowTask{Name: "patch", Patch: fleet.PatchInstall, Baseline: o.Baseline, Canary: 1}
	if Opt.Scan.Get(c) {
		t.Name = "scan"
		t.Patch = fleet.PatchScan
		t.Canary = 0
	}
	if o.Like != nil {
		t.Like = &fleet.WindowTarget{Nodes: o.Like}
	}
	if o.Via != nil {
		t.Via = &fleet.WindowTarget{Nodes: o.Via}
	}

	t.Parameters, err = patchParameters(c, o)
	return t, err
}

// patchParameters returns the parameters of a patch task, without those that are not set.
func patchParameters(c *cli.Context, o patching.Options) (map[string][]string, error) {
	watch, err := patchflags.Opt.Watch.Duration(c)
	if err != nil || watch > 10*time.Minute {
		return nil, cmdenv.Usagef("invalid --watch %s: expected a duration of at most 10m", patchflags.Opt.Watch.Get(c))
	}

	parameters := map[string][]string{}
	if o.Timeout != 0 {
		parameters["executionTimeout"] = run.Seconds(o.Timeout)
	}
	if watch != 0 {
		parameters["WatchServices"] = run.Seconds(watch)
	}

	optional := map[string]string{
		"InstallOverrideList": o.Only,
		"AllowRemove":         o.AllowRemove,
		"RebootOption":        o.Reboot,
		"Snapshot":            o.Snapshot,
	}
	for name, value := range optional {
		if value != "" {
			parameters[name] = []string{value}
		}
	}

	hooks := []struct {
		parameter string
		flag      flagdef.String
	}{
		{"Before", patchflags.Opt.Before},
		{"After", patchflags.Opt.After},
		{"Health", patchflags.Opt.Health},
	}
	for _, hook := range hooks {
		lines, err := patchflags.ReadHook(c, hook.flag)
		if err != nil {
			return nil, err
		}
		if lines != nil {
			parameters[hook.parameter] = lines
		}
	}
	return parameters, nil
}

// flagOfField names the flag that sets each field of a window or association.
var flagOfField = map[string]string{
	"Schedule":                "schedule",
	"ScheduleTimezone":        "timezone",
	"ScheduleOffset":          "offset",
	"StartDate":               "start-date",
	"EndDate":                 "end-date",
	"Duration":                "duration",
	"Cutoff":                  "cutoff",
	"Description":             "description",
	"Nodes":                   "node",
	"Exclude":                 "exclude",
	"CanaryHosts":             "canary",
	"Document":                "document",
	"Runbook":                 "runbook",
	"TargetParameter":         "each",
	"Baseline":                "baseline",
	"RunAs":                   "user",
	"DeliverWithin":           "deliver-within",
	"ApplyOnlyAtCronInterval": "only-at-schedule",
	"SkipDuringFreeze":        "skip-during-freeze",
	"ComplianceSeverity":      "severity",
	"Mode":                    "mode",
	"Like":                    "like",
	"Via":                     "via",
	"Before":                  "before",
	"After":                   "after",
	"Health":                  "health",
}

// AttributeToFlag attributes an error about a field to the flag that sets it. Such an error starts with
// the path to the field: "task patch: Baseline: ..." becomes "--baseline: ...". Other errors are
// returned unchanged.
func AttributeToFlag(err error) error {
	for field, rest := range window.Fields(err) {
		if field == "Targets" || strings.HasPrefix(field, "task ") {
			continue // these only contain the field that has a flag
		}
		flag := flagOfField[field]
		if flag == "" {
			return err
		}

		// --canary, --like and --via set the Nodes of a nested target, which the user never sees.
		message := strings.TrimPrefix(rest, "Nodes: ")
		hint := cmdenv.HintOf(err)
		if fleet.KindOf(err) == fleet.Invalid {
			return cmdenv.Usagef("--%s: %s", flag, message).WithHint("%s", hint)
		}
		return fleet.Errorf(fleet.KindOf(err), "--%s: %s", flag, message).WithHint("%s", hint)
	}
	return err
}
