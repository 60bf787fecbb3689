package statecmd

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/cli/remoterun"
	"fleet/node/cli/staterollout"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/associations"
	"fleet/node/operator/definitions"
	"fleet/node/operator/targets"
	"fleet/node/spec/association"
	"fleet/node/spec/folder"
)

// An association is a desired state that hosts apply on their own schedule. Each change is stored as
// a new version, which the voters roll out: first on the canaries, then on the other hosts. Hosts keep
// the active version until that rollout passes, so the newest version is not always the active one.

const (
	rolloutExits = `

Exit codes: 0 success, 1 the rollout was cancelled or could not start, or the wait was
interrupted, 2 hosts failed, were offline or were not started, 3 no quorum,
4 permission denied, 64 usage error`

	strictExits = `

Exit codes: 0 success, 1 request failed, 2 --strict found a problem, 3 no quorum,
4 permission denied, 64 usage error`
)

// StateCommand returns "fleet state".
func StateCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(cmdenv.OneOf(operator.Map(association.Severities, strings.ToLower)...), "SEVERITY")
	changeFlags := func() []cli.Flag { return cmdenv.Flags(cmdenv.ClientFlags(), cmdenv.TimeoutFlag()) }
	strict := func() cli.Flag {
		return opt.Strict.Define("exit with code 2 if a host is failed, drifted or unknown, or a rollout failed or cannot start")
	}

	return &cli.Command{
		Name: "state", Aliases: []string{"association", "associations"}, Category: cmdenv.CategoryNouns, Usage: "keep hosts in a desired state with associations",
		Subcommands: []*cli.Command{
			cmdenv.Interruptible(statePutCommand(env)),
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list associations and how many hosts are in sync",
				Description: `Each host counts once, by its last run:

  in sync    the run succeeded and changed nothing
  corrected  the run succeeded and changed something
  drifted    the run only checked, and found something to change
  failed     the run failed
  unknown    the host has no current result; "fleet state show" gives the reason

Examples:
  fleet state ls
  fleet state ls --host web1
  fleet state ls --strict -o json` + strictExits,
				Flags: append(cmdenv.ReadFlags(), opt.Host.Define("list the associations of `HOST`, with its status for each"), strict()),
			}, cmdenv.NoArgs, cmdenv.Connected(stateLs)),
			env.Leaf(&cli.Command{
				Name: "show", Aliases: []string{"get"}, ArgsUsage: "NAME", Usage: "show an association and the status of its hosts",
				Description: `Hosts are grouped by status, reason and changes. A host that needed three corrections
in seven days is listed under recurring drift.

Examples:
  fleet state show no-telnet
  fleet state show no-telnet --content > no-telnet.yaml` + strictExits,
				Flags: append(cmdenv.ReadFlags(), defverbs.Opt.Content.Define(`print the association as a file for "fleet state put"`), strict()),
			}, cmdenv.OneArg, defverbs.ForNames(stateShow)),
			env.Leaf(&cli.Command{
				Name: "run", ArgsUsage: "NAME", Usage: "roll out an association now and wait for the result",
				Description: `Applies the newest version on the canaries, then on the other online hosts. If a rollout
is already running, waits for that one. The voters drive the rollout, so it continues if
you press Ctrl-C. To stop it, pause the association.

Example:
  fleet state run no-telnet` + rolloutExits,
				Flags: cmdenv.Flags(followFlags(), cmdenv.OutputFlag(), cmdenv.ClientFlags()),
			}, cmdenv.OneArg, defverbs.ForNames(stateRun)),
			env.Leaf(&cli.Command{
				Name: "history", ArgsUsage: "[NAME [HOST]]", Usage: "list rollouts, or the recent runs on one host",
				Description: `Without a HOST, lists the rollouts of one association or of all, newest first.

Scheduled runs are recorded only on each host. With a HOST, which must be online, lists
its recent runs, the time of its next run, and the output of its last run.

Examples:
  fleet state history no-telnet
  fleet state history no-telnet web1` + cmdenv.RequestExits,
				Flags: append(cmdenv.ReadFlags(), opt.Limit.Default(20).Define("list at most `N` rollouts or runs; 0 lists all (default 20)")),
			}, cmdenv.ArgsBetween(0, 2), cmdenv.Connected(stateHistory)),
			env.Leaf(&cli.Command{
				Name: "pause", ArgsUsage: "NAME...", Usage: "stop applying associations",
				Description: `Hosts stop applying the association, and a rollout in progress is stopped. Offline hosts
continue until they reconnect. The association stays paused if you put it again.

Example:
  fleet state pause no-telnet` + cmdenv.RequestExits, Flags: changeFlags(),
			}, cmdenv.MinArgs(1), defverbs.ForNames(statePause)),
			env.Leaf(&cli.Command{
				Name: "resume", ArgsUsage: "NAME...", Usage: "resume paused associations",
				Description: `Changes that were made during the pause are rolled out now.

Example:
  fleet state resume no-telnet` + cmdenv.RequestExits, Flags: changeFlags(),
			}, cmdenv.MinArgs(1), defverbs.ForNames(stateResume)),
			env.Leaf(&cli.Command{
				Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "NAME...", Usage: "delete associations",
				Description: `Hosts stop applying the association, but keep what it has applied. Offline hosts continue
until they reconnect. To undo its effect, first put it with the opposite state.

Example:
  fleet state rm no-telnet` + cmdenv.RequestExits, Flags: changeFlags(),
			}, cmdenv.MinArgs(1), defverbs.ForNames(stateRm)),
		},
	}
}

// strictExit returns the exit status of a listing: printErr if printing failed, and otherwise an error
// if --strict is set and the listing is not healthy.
func strictExit(c *cli.Context, healthy bool, printErr error) error {
	if printErr != nil {
		return printErr
	}
	if !healthy && opt.Strict.Get(c) {
		return cmdenv.ExitError(cmdenv.ExitSome)
	}
	return nil
}

func stateLs(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	if opt.Host.IsSet(c) {
		return stateOfHost(env, c, api)
	}
	all, err := associations.List(c.Context, api)
	if err != nil {
		return err
	}

	// Warn about associations from a newer release, whose new fields the list omits.
	if err := definitions.InspectAll(c.Context, api, fleet.AssociationType); err != nil {
		return err
	}

	t := display.NewTable("NAME", "HOSTS", "SCHEDULE", "NOTES")
	healthy := true
	for _, v := range all {
		unapplied := associations.Unapplied(c.Context, api, &v) // changed dependencies whose rollout failed
		t.Add(v.Name, staterollout.SyncText(v.Hosts), v.Schedule, associations.Notes(&v, unapplied))
		healthy = healthy && associations.Healthy(&v)
	}

	names := operator.Map(all, func(v fleet.AssociationView) string { return v.Name })
	printErr := env.Print(c, cmdenv.Result{Value: fleet.DescribeAssociationsResult{Associations: all}, Names: names, Table: t.Write})
	for _, v := range all {
		env.WarningLines(associations.ProblemWarnings(&v))
	}
	env.NoteHidden(c, api)
	return strictExit(c, healthy, printErr)
}

func stateOfHost(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	if opt.Host.Get(c) == "" {
		return cmdenv.Usagef("--host is empty")
	}
	const brief = true
	host, err := targets.One(c.Context, api, opt.Host.Get(c), brief)
	if err != nil {
		return err
	}
	all, err := associations.OfHost(c.Context, api, host.InstanceId)
	if err != nil {
		return err
	}

	t := display.NewTable("NAME", "STATUS", "VERSION", "SINCE", "DETAILS")
	healthy := true
	for _, h := range all {
		t.Add(h.Name, syncWords[h.Status], versionNumber(h.Version), display.Date(h.Since), associations.HostDetails(&h))
		healthy = healthy && associations.Compliant(&h)
	}

	names := operator.Map(all, func(h fleet.AssociationHost) string { return h.Name })
	printErr := env.Print(c, cmdenv.Result{Value: fleet.DescribeAssociationHostsResult{Hosts: all}, Names: names, Table: t.Write})
	return strictExit(c, healthy, printErr)
}

func stateShow(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	name := c.Args().First()
	if defverbs.Opt.Content.Get(c) {
		a, err := associations.Content(c.Context, api, name)
		if err != nil {
			return err
		}
		file := &folder.AssociationFile{Name: name, Association: *a}
		_, err = env.Out.Write(file.Format())
		return err
	}

	d, err := associations.Describe(c.Context, api, name)
	if err != nil {
		return err
	}
	printErr := env.Print(c, cmdenv.Result{Value: d, Names: []string{name}, Table: func(w io.Writer) {
		writeAssociation(w, d, associations.Unapplied(c.Context, api, &d.AssociationView))
		noteFailedOutput(env, name, d)
	}})

	warnOfProblems(env, c, api, name, d)
	env.NoteHidden(c, api)
	return strictExit(c, associations.Healthy(&d.AssociationView), printErr)
}

// warnOfProblems prints the problems that the voters report for an association, and those that the
// linter finds in its stored content.
func warnOfProblems(env *cmdenv.Env, c *cli.Context, api *client.Client, name string, d *associations.Detail) {
	linter := associations.NewLinter(c.Context, api, definitions.Store(c.Context, api))
	draft := linter.Add(name, d.Content, definitions.File{})

	reported := associations.ProblemWarnings(&d.AssociationView)
	env.WarningLines(slices.Concat(reported, draft.UnsafeCheck(), draft.Conflicts()))
	env.WarningLines(associations.ShellWarnings(name, d.Content))
}

// noteFailedOutput prints the commands that show the output of a failed rollout, and of a failed host.
func noteFailedOutput(env *cmdenv.Env, name string, d *associations.Detail) {
	if d.IsRunbook {
		if d.Hosts.Failed > 0 {
			env.Notes([]string{"see the steps of a run with: fleet runbook show RUN"})
		}
		return
	}

	if d.Rollout != nil && !d.Rollout.Activated {
		for _, step := range d.Rollout.Steps {
			if step.Hosts.Failed > 0 {
				env.Notes([]string{"see the output of the rollout with: fleet command output " + string(step.CommandId)})
				break
			}
		}
	}

	for _, h := range d.HostStatus {
		if h.Status == fleet.SyncFailed {
			env.Notes([]string{fmt.Sprintf("see a host's output with: fleet state history %s %s", name, h.Host)})
			break
		}
	}
}

func statePause(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	const paused = true
	changed := false
	for _, name := range c.Args().Slice() {
		before, err := associations.SetPaused(c.Context, api, name, paused)
		if err != nil {
			return err
		}
		if !before.Paused {
			changed = true
			noteCancelled(env, before)
		}
	}

	if changed {
		env.Notes([]string{"offline hosts continue until they reconnect"})
	}
	return defverbs.NoteIfUnchanged(env, changed, nil)
}

func stateResume(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	const paused = false
	changed := false
	for _, name := range c.Args().Slice() {
		before, err := associations.SetPaused(c.Context, api, name, paused)
		if err != nil {
			return err
		}
		if !before.Paused {
			continue
		}

		changed = true
		if before.ActiveVersion != before.Version {
			noteResumed(env, c, api, name)
		}
	}
	return defverbs.NoteIfUnchanged(env, changed, nil)
}

// noteResumed explains whether an inactive version will be rolled out. A failed rollout does
// not restart.
func noteResumed(env *cmdenv.Env, c *cli.Context, api *client.Client, name string) {
	v, err := associations.State(c.Context, api, name)
	if err != nil {
		return // the association is resumed, and the note is only advice
	}

	if associations.Busy(v) || associations.Passed(v) {
		env.Notes([]string{fmt.Sprintf("version %d is rolled out automatically; see the result with: fleet state show %s", v.Version, name)})
	} else {
		env.Notes([]string{fmt.Sprintf("the rollout of version %d did not pass; try again with: fleet state run %s", v.Version, name)})
	}
}

func noteCancelled(env *cmdenv.Env, v *fleet.AssociationView) {
	if associations.Rolling(v) {
		env.Notes([]string{fmt.Sprintf("stopping the rollout of %s: hosts that have started finish their run, and no others start", v.Name)})
	}
}

func stateRm(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	// List the associations before deleting them, to report the rollouts that the deletion stops.
	all, err := associations.List(c.Context, api)
	if err != nil {
		return err
	}

	// Names that were already deleted get a note, even if another name fails.
	alreadyDeleted, err := definitions.Remove(c.Context, api, fleet.AssociationType, c.Args().Slice())
	for _, notFound := range alreadyDeleted {
		_ = env.IgnoreNotFound(notFound) // called only to print the note
	}
	if err != nil {
		return err
	}

	anyRemoved := false
	for _, v := range all {
		if slices.Contains(c.Args().Slice(), v.Name) {
			anyRemoved = true
			noteCancelled(env, &v)
		}
	}
	if anyRemoved {
		env.Notes([]string{"hosts keep what was applied; offline hosts continue to apply it until they reconnect"})
	}
	return nil
}

func followFlags() []cli.Flag {
	return cmdenv.Flags([]cli.Flag{remoterun.Opt.Detach.Define("do not wait for the rollout")},
		cmdenv.YesFlag("do not ask for confirmation"))
}

// noRolloutID is passed to staterollout.Follow for a rollout that this command did not start.
const noRolloutID = ""

func stateRun(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	v, err := associations.State(c.Context, api, c.Args().First())
	if err != nil {
		return err
	}

	// Package staterollout takes the result of a put. A run is like a put that stores no new version.
	put := definitions.PutResult{Name: v.Name, Version: v.Version, Unchanged: true}
	if associations.Busy(v) && !v.Paused {
		if associations.Rolling(v) || v.Problem == "" { // otherwise Follow reports v.Problem instead
			env.Notes([]string{"a rollout is already running or waiting to start"})
		}
		return staterollout.Follow(env, c, api, put, noRolloutID)
	}

	n := v.Hosts
	totalHosts := n.InSync + n.Corrected + n.Drifted + n.Failed + n.Unknown
	if err := env.ConfirmMany(c, totalHosts); err != nil {
		return err
	}
	return staterollout.Start(env, c, api, put)
}
