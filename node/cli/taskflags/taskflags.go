// Package taskflags turns the command line of "window put" and "state put" into hosts and tasks.
package taskflags

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/flagdef"
	"fleet/node/cli/remoterun"
	"fleet/node/fleet"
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

	takesParameters := remoterun.Opt.Document.IsSet(c) || defverbs.Opt.Runbook.IsSet(c) || defverbs.Opt.Merge.Get(c)
	for _, word := range l.Parameters {
		if !takesParameters || !strings.Contains(word, "=") {
			return l, cmdenv.Usagef("unexpected argument %.80q", word).
				WithHint("put a command after --, and separate hosts with commas: --node web1,web2")
		}
	}

	isSet := func(f cli.Flag) bool { return c.IsSet(f.Names()[0]) }
	definesContent := len(l.Command)+len(l.Parameters) > 0 || slices.ContainsFunc(content, isSet)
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

// Resolver returns how a put resolves hosts and documents. With --merge, those that it does not name stay as they are.
func Resolver(c *cli.Context) windows.Resolver {
	if defverbs.Opt.Merge.Get(c) {
		return windows.ResolveChanges
	}
	return windows.ResolveWith
}
