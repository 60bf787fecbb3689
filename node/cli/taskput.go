package cli

// What "window put" and "state put" share.

import (
	"cmp"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/fleet"
	"fleet/node/operator/rollout"
	"fleet/node/operator/run"
	"fleet/node/operator/windows"
)

// putLine is the arguments of a put.
type putLine struct {
	noun                string
	name, path          string
	parameters, command []string
	ownerOnly           bool
}

// putInput is a window or association as the command line gives it.
type putInput[T any] struct {
	name    string
	content *T                // nil keeps the stored content
	explain func(error) error // attributes an error to its flag or file

	// A file can also state these.
	owner  fleet.OperatorName
	paused bool
}

// readPutLine reads the arguments of a put. content are the flags that a file replaces.
func readPutLine(c *cli.Context, noun string, content []cli.Flag) (putLine, error) {
	l, words := putLine{noun: noun, path: c.String("file")}, c.Args().Slice()
	if i := slices.Index(words, "--"); i >= 0 {
		words, l.command = words[:i], words[i+1:]
	}
	if len(words) > 0 {
		l.name, l.parameters = words[0], words[1:]
	}
	if !c.IsSet("file") && slices.Contains([]string{".yaml", ".yml", ".json"}, filepath.Ext(l.name)) {
		l.path, l.name = l.name, "" // as in "fleet document put FILE"
	}
	if i := slices.IndexFunc(l.parameters, func(w string) bool { return !c.IsSet("document") && !c.IsSet("runbook") || !strings.Contains(w, "=") }); i >= 0 {
		return l, usagef("unexpected argument %.80q", l.parameters[i]).WithHint("put a command after --, and separate hosts with commas: --node web1,web2")
	}
	defined := len(l.command) > 0 || slices.ContainsFunc(content, func(f cli.Flag) bool { return c.IsSet(f.Names()[0]) })
	switch l.ownerOnly = !defined && c.IsSet("owner"); {
	case l.path != "" && defined:
		return l, usagef("%s defines the whole %s: only --owner and --paused can be added", l.path, noun)
	case l.path == "" && l.name == "":
		return l, usagef("fleet %s requires a NAME or --file FILE", commandName(c)).WithHint("fleet %s --help", commandName(c))
	}
	return l, nil
}

// readPutFile reads the file of a put. The explain that parse returns may be nil.
func readPutFile[T any](e *env, l putLine, parse func(content []byte) (putInput[T], error)) (in putInput[T], _ error) {
	base, content, err := e.readDefinition(l.path)
	if err != nil {
		return in, err
	}
	if in, err = parse(content); err != nil {
		return in, fleet.Errorf(fleet.Invalid, "%s: %w", l.path, err)
	}
	locate := in.explain
	in.explain = func(err error) error {
		if locate != nil {
			err = locate(err)
		}
		return fmt.Errorf("%s: %w", l.path, err)
	}
	if in.name = firstOf(l.name, in.name, base); in.name == "" {
		return in, usagef("the %s on stdin has no name", l.noun).WithHint("fleet %s put NAME --file -", l.noun)
	}
	return in, nil
}

func taskScriptFlags() []cli.Flag {
	return flags([]cli.Flag{
		&cli.StringFlag{Name: "script", Usage: "run the script in `FILE` (- for stdin); the words after -- are its arguments"},
		&cli.StringFlag{Name: "shell", Value: run.Auto, Usage: "`SHELL` for the command: auto, sh, bash or powershell"},
		&cli.GenericFlag{Name: "env", Aliases: []string{"e"}, Value: &rawValues{}, Usage: "set the command's environment variable `NAME=VALUE`; repeatable; not for secrets"},
		&cli.StringFlag{Name: "workdir", Usage: "run the command in `DIRECTORY`"},
	}, argsFlag())
}

// flagGroup is flags that have an effect only if a condition is met.
type flagGroup struct {
	flags, requires string
	met             bool
}

// checkTaskFlags rejects empty flags, and flags that would have no effect.
func checkTaskFlags(c *cli.Context, groups []flagGroup) error {
	for _, name := range []string{"schedule", "canary", "document", "script", "runbook", "each"} {
		if c.IsSet(name) && strings.TrimSpace(c.String(name)) == "" {
			return usagef("--%s is empty", name)
		}
	}
	for _, group := range groups {
		for name := range strings.FieldsSeq(group.flags) {
			if c.IsSet(name) && !group.met {
				return usagef("--%s requires %s", name, group.requires)
			}
		}
	}
	return nil
}

// tasksOfFlags returns the hosts and the tasks that the flags define, with their rate control.
func (e *env) tasksOfFlags(c *cli.Context, l putLine) ([]fleet.WindowTarget, []fleet.WindowTask, error) {
	var selected []fleet.WindowTarget
	if onlyRunbook := c.IsSet("runbook") && !c.Bool("patch") && !c.Bool("scan") && !c.IsSet("script") && len(l.command) == 0; !onlyRunbook || c.IsSet("each") {
		hosts, err := readSelection(c)
		if err != nil {
			return nil, nil, err
		}
		selected = []fleet.WindowTarget{{All: hosts.All, Labels: hosts.Labels, Without: hosts.Without, Nodes: hosts.Sets, Exclude: hosts.Exclude}}
	}
	tasks, err := e.windowTasks(c, l.parameters, l.command)
	if err != nil {
		return nil, nil, err
	}
	var canary rollout.Options
	if err := cmp.Or(checkPace(c), readCanary(c, &canary, 0, math.MaxInt, "of 0 or more")); err != nil {
		return nil, nil, err
	}
	for i := range tasks {
		t := &tasks[i]
		if t.Priority, t.StopOnFailure = i+1, c.Bool("stop-on-failure"); !windows.RunsOnce(t) {
			t.MaxConcurrency, t.MaxErrors = c.String("concurrency"), c.String("max-errors")
		}
		if t.Runbook != "" {
			continue
		}
		if t.DeliverWithin = c.String("deliver-within"); c.IsSet("canary") {
			t.Canary = canary.Canary
		}
		if canary.CanarySets != nil {
			t.CanaryHosts = &fleet.WindowTarget{Nodes: canary.CanarySets}
		}
	}
	return selected, tasks, nil
}
