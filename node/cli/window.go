package cli

import (
	"fmt"
	"io"
	"slices"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/windows"
	"fleet/node/spec/folder"
	"fleet/node/spec/window"
)

const (
	runExits = `

Exit codes: 0 the run succeeded, 1 it was skipped or could not start, or the wait was
interrupted, 2 hosts failed, were offline or were not started, 3 no quorum,
4 permission denied, 64 usage error`

	maxUpcoming = 1000
)

func (e *env) windowCommand() *cli.Command {
	changeFlags := func() []cli.Flag { return flags(clientFlags(), timeoutFlag()) }
	return &cli.Command{
		Name: "window", Aliases: []string{"windows"}, Category: categoryNouns, Usage: "schedule patching and commands in maintenance windows",
		Subcommands: []*cli.Command{
			interruptible(e.windowPutCommand()),
			leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list maintenance windows with their next and last runs",
				Description: "Example:\n  fleet window ls" + requestExits, Flags: readFlags(),
			}, 0, 0, e.connected(e.windowLs)),
			leaf(&cli.Command{
				Name: "show", Aliases: []string{"get"}, ArgsUsage: "NAME|ID", Usage: "show a window, or one run with its steps",
				Description: `For a window, shows its tasks, how many hosts match now, and its next runs. For a run,
shows each step and the command that holds its output. The first 8 characters of a run's
ID are enough.

Examples:
  fleet window show sunday
  fleet window show sunday --content > sunday.yaml
  fleet window show 5f0c1a2e` + requestExits,
				Flags: append(readFlags(), &cli.BoolFlag{Name: "content", Usage: `print the window as a file for "fleet window put"`}),
			}, 1, 1, e.forNames(e.windowShow)),
			leaf(&cli.Command{
				Name: "next", ArgsUsage: "[NAME]", Usage: "list the upcoming runs of one window or of all",
				Description: `Times are in each window's time zone. Runs that a pause or a change freeze would skip
are marked.

Examples:
  fleet window next
  fleet window next sunday --limit 52` + requestExits,
				Flags: append(readFlags(), &cli.IntFlag{Name: "limit", Value: 10, Usage: "list `N` runs, up to 1000 (default 10)"}),
			}, 0, 1, e.forNames(e.windowNext)),
			leaf(&cli.Command{
				Name: "history", ArgsUsage: "[NAME]", Usage: "list runs and their results, newest first",
				Description: `Without a NAME, lists the runs of all windows, and the rollouts of "fleet patch install
--detach". Each host counts once, by its worst result. Times are in the window's time
zone, or in yours for a rollout or a deleted window.

  Success     every host succeeded
  Incomplete  no host failed, but some were offline or had to be left out
  TimedOut    the cutoff left some work undone
  Failed      a host failed, or a task could not start
  Cancelled   the run was stopped
  Skipped     the window was paused, frozen or still running
  Missed      the cutoff passed before the run could start

Examples:
  fleet window history sunday
  fleet window history --limit 0 -o json` + requestExits,
				Flags: append(readFlags(), &cli.IntFlag{Name: "limit", Value: 20, Usage: "list at most `N` runs; 0 lists all (default 20)"}),
			}, 0, 1, e.forNames(e.windowHistory)),
			leaf(&cli.Command{
				Name: "run", ArgsUsage: "NAME", Usage: "start a window now and wait for its result",
				Description: `Runs the window's tasks with its owner's permissions, even if it is paused. Its duration
and cutoff count from now, and its schedule is unchanged.

The voters drive the run, so it continues if you press Ctrl-C or the client exits.

Examples:
  fleet window run sunday
  fleet window run sunday --detach --ignore-freeze` + runExits,
				Flags: flags([]cli.Flag{
					&cli.BoolFlag{Name: "detach", Usage: "print the ID of the run and do not wait"},
					&cli.BoolFlag{Name: "ignore-freeze", Usage: "start even during a change freeze; requires DefineFreeze"},
				}, outputFlag(), clientFlags()),
			}, 1, 1, e.forNames(e.windowRun)),
			leaf(&cli.Command{
				Name: "attach", Aliases: []string{"wait"}, ArgsUsage: "NAME|ID", Usage: "wait for a run and show its result",
				Description: `With a NAME, waits for the window's current run, or shows its latest one.

Examples:
  fleet window attach sunday
  fleet window attach 5f0c1a2e -o json` + runExits,
				Flags: flags(outputFlag(), clientFlags()),
			}, 1, 1, e.forNames(e.windowAttach)),
			leaf(&cli.Command{
				Name: "stop", Aliases: []string{"cancel"}, ArgsUsage: "NAME|ID", Usage: "stop a run of a window, or a rollout",
				Description: `Hosts that have started finish their current task, and no others start. A task without
rate control has already started on all hosts that are online.

The command returns at once, and succeeds if nothing is running. Later runs start as
scheduled; to prevent that, pause the window.

Example:
  fleet window stop sunday` + requestExits, Flags: changeFlags(),
			}, 1, 1, e.forNames(e.windowStop)),
			leaf(&cli.Command{
				Name: "pause", ArgsUsage: "NAME...", Usage: "skip the scheduled runs of windows",
				Description: `Runs that are due while a window is paused are recorded as Skipped. A run in progress
continues. The window stays paused if you put it again.

Example:
  fleet window pause sunday` + requestExits, Flags: changeFlags(),
			}, 1, -1, e.forNames(func(c *cli.Context, api *client.Client) error { return e.windowPause(c, api, true) })),
			leaf(&cli.Command{
				Name: "resume", ArgsUsage: "NAME...", Usage: "resume paused windows",
				Description: "Skipped runs are not repeated.\n\nExample:\n  fleet window resume sunday" + requestExits, Flags: changeFlags(),
			}, 1, -1, e.forNames(func(c *cli.Context, api *client.Client) error { return e.windowPause(c, api, false) })),
			leaf(&cli.Command{
				Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "NAME...", Usage: "delete windows",
				Description: `A run in progress is stopped: hosts that have started finish their current task, and no
others start. "fleet window history NAME" still lists the runs of a deleted window.

Example:
  fleet window rm sunday` + requestExits, Flags: changeFlags(),
			}, 1, -1, e.forNames(e.windowRm)),
		},
	}
}

// forNames is connected for a command whose arguments are names of windows or associations, or IDs of runs.
func (e *env) forNames(action func(*cli.Context, *client.Client) error) cli.ActionFunc {
	return func(c *cli.Context) error {
		for _, name := range c.Args().Slice() {
			if err := window.CheckName(name); err != nil {
				return err
			}
		}
		return e.connected(action)(c)
	}
}

func (e *env) windowLs(c *cli.Context, api *client.Client) error {
	all, err := windows.List(c.Context, api)
	if err != nil {
		return err
	}
	t := newTable("NAME", "SCHEDULE", "DURATION", "OWNER", "NEXT", "LAST")
	var problems []fleet.Warning
	for _, w := range all {
		t.add(w.Name, w.Schedule, w.Duration, string(w.Owner), nextText(&w), lastText(&w))
		if w.Problem != "" {
			problems = append(problems, fleet.Warning{Message: fmt.Sprintf("window %s cannot run: %s", w.Name, w.Problem), Remedy: "fleet window show " + w.Name})
		}
	}
	defer e.warningLines(problems)
	names := operator.Map(all, func(w fleet.WindowView) string { return w.Name })
	return e.print(c, result{value: fleet.DescribeWindowsResult{Windows: all}, names: names, table: t.write})
}

func (e *env) windowShow(c *cli.Context, api *client.Client) error {
	name := c.Args().First()
	if c.Bool("content") {
		w, err := windows.Content(c.Context, api, name)
		if err == nil {
			_, err = e.out.Write(folder.WriteWindow(name, w))
		}
		return err
	}
	run, err := windows.Runs.FindRun(c.Context, api, name)
	if err != nil {
		return err
	}
	if run != nil {
		return e.printRun(c, api, run)
	}
	d, err := windows.Describe(c.Context, api, name, e.now())
	if err != nil {
		return err
	}
	defer e.warningLines(d.Warnings)
	return e.print(c, result{value: d, names: []string{name}, table: func(w io.Writer) { writeWindow(w, d) }})
}

func (e *env) windowNext(c *cli.Context, api *client.Client) error {
	limit := c.Int("limit")
	if limit < 1 || limit > maxUpcoming {
		return usagef("invalid --limit %d: expected 1 to %d", limit, maxUpcoming)
	}
	all, err := windows.Next(c.Context, api, c.Args().First(), e.now(), limit)
	if err != nil {
		return err
	}
	if len(all) == 0 {
		e.notes([]string{"no runs are scheduled"})
	}
	names := operator.Map(all, func(o windows.Occurrence) string { return o.Window })
	return e.print(c, result{value: map[string]any{"Upcoming": all}, names: names, table: func(w io.Writer) { writeUpcoming(w, all, c.NArg() == 0) }})
}

func (e *env) windowPause(c *cli.Context, api *client.Client, paused bool) error {
	changed := false
	for _, name := range c.Args().Slice() {
		before, err := windows.SetPaused(c.Context, api, name, paused)
		if err != nil {
			return err
		}
		if changed = changed || before.Paused != paused; paused && windows.Running(before) {
			e.notes([]string{fmt.Sprintf("run %s continues; stop it with: fleet window stop %s", shortRunID(before.Last), name)})
		}
	}
	return e.ifUnchanged(changed, nil)
}

func (e *env) windowRm(c *cli.Context, api *client.Client) error {
	all, err := windows.List(c.Context, api)
	if err != nil {
		return err
	}
	gone, err := definitions.Remove(c.Context, api, fleet.WindowType, c.Args().Slice())
	for _, note := range gone {
		_ = e.removedBefore(note) // it prints the note
	}
	for _, w := range all {
		if err == nil && windows.Running(&w) && slices.Contains(c.Args().Slice(), w.Name) {
			e.noteStopping(w.Last.ExecutionId)
		}
	}
	return err
}
