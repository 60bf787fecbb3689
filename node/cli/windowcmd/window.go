package windowcmd

import (
	"fmt"
	"io"
	"slices"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/cli/remoterun"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/windows"
	"fleet/node/spec/folder"
)

const (
	runExits = `

Exit codes: 0 the run succeeded, 1 it was skipped or could not start, or the wait was
interrupted, 2 hosts failed, were offline or were not started, 3 no quorum,
4 permission denied, 64 usage error`

	maxUpcoming = 1000
)

// WindowCommand returns "fleet window" and its subcommands.
func WindowCommand(env *cmdenv.Env) *cli.Command {
	changeFlags := func() []cli.Flag { return cmdenv.Flags(cmdenv.ClientFlags(), cmdenv.TimeoutFlag()) }
	return &cli.Command{
		Name: "window", Aliases: []string{"windows"}, Category: cmdenv.CategoryNouns, Usage: "schedule patching and commands in maintenance windows",
		Subcommands: []*cli.Command{
			cmdenv.Interruptible(windowPutCommand(env)),
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list maintenance windows with their next and last runs",
				Description: "Example:\n  fleet window ls" + cmdenv.RequestExits, Flags: cmdenv.ReadFlags(),
			}, cmdenv.NoArgs, cmdenv.Connected(windowLs)),
			env.Leaf(&cli.Command{
				Name: "show", Aliases: []string{"get"}, ArgsUsage: "NAME|ID", Usage: "show a window, or one run with its steps",
				Description: `For a window, shows its tasks, how many hosts match now, and its next runs. For a run,
shows each step and the command that holds its output. The first 8 characters of a run's
ID are enough.

Examples:
  fleet window show sunday
  fleet window show sunday --content > sunday.yaml
  fleet window show 5f0c1a2e` + cmdenv.RequestExits,
				Flags: append(cmdenv.ReadFlags(), defverbs.Opt.Content.Define(`print the window as a file for "fleet window put"`)),
			}, cmdenv.OneArg, defverbs.ForNames(windowShow)),
			env.Leaf(&cli.Command{
				Name: "next", ArgsUsage: "[NAME]", Usage: "list the upcoming runs of one window or of all",
				Description: `Times are in each window's time zone. Runs that a pause or a change freeze would skip
are marked.

Examples:
  fleet window next
  fleet window next sunday --limit 52` + cmdenv.RequestExits,
				Flags: append(cmdenv.ReadFlags(), opt.Limit.Default(10).Define("list `N` runs, up to 1000 (default 10)")),
			}, cmdenv.OptionalArg, defverbs.ForNames(windowNext)),
			env.Leaf(&cli.Command{
				Name: "history", ArgsUsage: "[NAME]", Usage: "list runs and their results, newest first",
				Description: `Without a NAME, lists the runs of all windows, and the rollouts of "fleet patch install
--detach". Each host counts once, by its worst result. Times are in the window's time
zone, or in yours for a rollout or a deleted window.

  Success     every host succeeded
  Incomplete  no host failed, but some were offline, left out or had an incomplete snapshot
  TimedOut    the cutoff left some work undone
  Failed      a host failed, or a task could not start
  Cancelled   the run was stopped
  Skipped     the window was paused, frozen or still running
  Missed      the cutoff passed before the run could start

Examples:
  fleet window history sunday
  fleet window history --limit 0 -o json` + cmdenv.RequestExits,
				Flags: append(cmdenv.ReadFlags(), opt.Limit.Default(20).Define("list at most `N` runs; 0 lists all (default 20)")),
			}, cmdenv.OptionalArg, defverbs.ForNames(windowHistory)),
			env.Leaf(&cli.Command{
				Name: "run", ArgsUsage: "NAME", Usage: "start a window now and wait for its result",
				Description: `Runs the window's tasks with its owner's permissions, even if it is paused. Its duration
and cutoff count from now, and its schedule is unchanged.

The voters drive the run, so it continues if you press Ctrl-C or the client exits.

Examples:
  fleet window run sunday
  fleet window run sunday --detach --ignore-freeze` + runExits,
				Flags: cmdenv.Flags([]cli.Flag{
					remoterun.Opt.Detach.Define("print the ID of the run and do not wait"),
					opt.IgnoreFreeze.Define("start even during a change freeze; requires DefineFreeze"),
				}, cmdenv.QuietFlag(), cmdenv.OutputFlag(), cmdenv.ClientFlags()),
			}, cmdenv.OneArg, defverbs.ForNames(windowRun)),
			env.Leaf(&cli.Command{
				Name: "attach", Aliases: []string{"wait"}, ArgsUsage: "NAME|ID", Usage: "wait for a run and show its result",
				Description: `With a NAME, waits for the window's current run, or shows its latest one.

Examples:
  fleet window attach sunday
  fleet window attach 5f0c1a2e -o json` + runExits,
				Flags: cmdenv.Flags(cmdenv.QuietFlag(), cmdenv.OutputFlag(), cmdenv.ClientFlags()),
			}, cmdenv.OneArg, defverbs.ForNames(windowAttach)),
			env.Leaf(&cli.Command{
				Name: "stop", Aliases: []string{"cancel"}, ArgsUsage: "NAME|ID", Usage: "stop a run of a window, or a rollout",
				Description: `Hosts that have started finish their current task, and no others start. A task without
rate control has already started on all hosts that are online.

The command returns at once, and succeeds if nothing is running. Later runs start as
scheduled; to prevent that, pause the window.

Example:
  fleet window stop sunday` + cmdenv.RequestExits, Flags: changeFlags(),
			}, cmdenv.OneArg, defverbs.ForNames(windowStop)),
			env.Leaf(&cli.Command{
				Name: "pause", ArgsUsage: "NAME...", Usage: "skip the scheduled runs of windows",
				Description: `Runs that are due while a window is paused are recorded as Skipped. A run in progress
continues. The window stays paused if you put it again.

Example:
  fleet window pause sunday` + cmdenv.RequestExits, Flags: changeFlags(),
			}, cmdenv.MinArgs(1), defverbs.ForNames(func(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
				return windowPause(env, c, api, true)
			})),
			env.Leaf(&cli.Command{
				Name: "resume", ArgsUsage: "NAME...", Usage: "resume paused windows",
				Description: "Skipped runs are not repeated.\n\nExample:\n  fleet window resume sunday" + cmdenv.RequestExits, Flags: changeFlags(),
			}, cmdenv.MinArgs(1), defverbs.ForNames(func(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
				return windowPause(env, c, api, false)
			})),
			env.Leaf(&cli.Command{
				Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "NAME...", Usage: "delete windows",
				Description: `A run in progress is stopped: hosts that have started finish their current task, and no
others start. "fleet window history NAME" still lists the runs of a deleted window.

Example:
  fleet window rm sunday` + cmdenv.RequestExits, Flags: changeFlags(),
			}, cmdenv.MinArgs(1), defverbs.ForNames(windowRm)),
		},
	}
}

func windowLs(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	all, err := windows.List(c.Context, api)
	if err != nil {
		return err
	}
	if err := definitions.InspectAll(c.Context, api, fleet.WindowType); err != nil {
		return err
	}

	t := display.NewTable("NAME", "SCHEDULE", "DURATION", "OWNER", "NEXT", "LAST")
	var problems []fleet.Warning
	for _, w := range all {
		t.Add(w.Name, w.Schedule, w.Duration, string(w.Owner), nextText(&w), lastText(&w))
		if w.Problem != "" {
			problems = append(problems, fleet.Warning{
				Message: fmt.Sprintf("window %s cannot run: %s", w.Name, w.Problem),
				Remedy:  cmdenv.FirstOf(w.Remedy, "fleet window show "+w.Name),
			})
		}
	}

	names := operator.Map(all, func(w fleet.WindowView) string { return w.Name })
	err = env.Print(c, cmdenv.Result{Value: fleet.DescribeWindowsResult{Windows: all}, Names: names, Table: t.Write})
	env.WarningLines(problems)
	return err
}

func windowShow(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	name := c.Args().First()
	if defverbs.Opt.Content.Get(c) {
		w, err := windows.Content(c.Context, api, name)
		if err != nil {
			return err
		}
		_, err = env.Out.Write(folder.WriteWindow(name, w))
		return err
	}

	run, err := windows.Runs.FindRun(c.Context, api, name)
	if err != nil {
		return err
	}
	if run != nil {
		return remoterun.PrintRun(env, c, api, run)
	}

	d, err := windows.Describe(c.Context, api, name, env.Now())
	if err != nil {
		return err
	}
	table := func(w io.Writer) { writeWindow(w, d) }
	err = env.Print(c, cmdenv.Result{Value: d, Names: []string{name}, Table: table})
	env.WarningLines(d.Warnings)
	return err
}

func windowNext(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	limit := opt.Limit.Get(c)
	if limit < 1 || limit > maxUpcoming {
		return cmdenv.Usagef("invalid --limit %d: expected 1 to %d", limit, maxUpcoming)
	}

	all, err := windows.Next(c.Context, api, c.Args().First(), env.Now(), limit)
	if err != nil {
		return err
	}
	if len(all) == 0 {
		env.Notes([]string{"no runs are scheduled"})
	}

	names := operator.Map(all, func(o windows.Occurrence) string { return o.Window })
	table := func(w io.Writer) { writeUpcoming(w, all, c.NArg() == 0) }
	return env.Print(c, cmdenv.Result{Value: map[string]any{"Upcoming": all}, Names: names, Table: table})
}

func windowPause(env *cmdenv.Env, c *cli.Context, api *client.Client, paused bool) error {
	changed := false
	for _, name := range c.Args().Slice() {
		before, err := windows.SetPaused(c.Context, api, name, paused)
		if err != nil {
			return err
		}
		if before.Paused != paused {
			changed = true
		}
		if paused && windows.Running(before) {
			env.Notes([]string{fmt.Sprintf("run %s continues; stop it with: fleet window stop %s", display.ShortRunID(before.Last), name)})
		}
	}
	return defverbs.NoteIfUnchanged(env, changed, nil)
}

func windowRm(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	// List the windows before deleting them, to report the runs that this stops.
	all, err := windows.List(c.Context, api)
	if err != nil {
		return err
	}

	var unstarted []fleet.Warning
	for _, name := range c.Args().Slice() {
		unstarted = append(unstarted, windows.UnstartedTasks(c.Context, api, name)...)
	}

	gone, err := definitions.Remove(c.Context, api, fleet.WindowType, c.Args().Slice())
	for _, note := range gone {
		_ = env.IgnoreNotFound(note) // called only to print the note
	}
	if err != nil {
		return err
	}

	for _, w := range all {
		if windows.Running(&w) && slices.Contains(c.Args().Slice(), w.Name) {
			noteStopping(env, w.Last.ExecutionId)
		}
	}
	env.WarningLines(unstarted)
	return nil
}
