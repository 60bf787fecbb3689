package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/associations"
	"fleet/node/operator/definitions"
	"fleet/node/operator/targets"
	"fleet/node/spec/association"
	"fleet/node/spec/folder"
	"fleet/node/spec/window"
)

const (
	rolloutExits = `

Exit codes: 0 success, 1 the rollout was cancelled or could not start, or the wait was
interrupted, 2 hosts failed, were offline or were not started, 3 no quorum,
4 permission denied, 64 usage error`

	strictExits = `

Exit codes: 0 success, 1 request failed, 2 --strict found a problem, 3 no quorum,
4 permission denied, 64 usage error`
)

func (e *env) stateCommand() *cli.Command {
	e.offer(oneOf(operator.Map(association.Severities, strings.ToLower)...), "SEVERITY")
	changeFlags := func() []cli.Flag { return flags(clientFlags(), timeoutFlag()) }
	strict := func() cli.Flag {
		return &cli.BoolFlag{Name: "strict", Usage: "exit with code 2 if a host is failed, drifted or unknown, or a rollout failed or cannot start"}
	}
	return &cli.Command{
		Name: "state", Aliases: []string{"association", "associations"}, Category: categoryNouns, Usage: "keep hosts in a desired state with associations",
		Subcommands: []*cli.Command{
			interruptible(e.statePutCommand()),
			leaf(&cli.Command{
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
				Flags: append(readFlags(), &cli.StringFlag{Name: "host", Usage: "list the associations of `HOST`, with its status for each"}, strict()),
			}, 0, 0, e.connected(e.stateLs)),
			leaf(&cli.Command{
				Name: "show", Aliases: []string{"get"}, ArgsUsage: "NAME", Usage: "show an association and the status of its hosts",
				Description: `Hosts are grouped by status, reason and changes. A host that needed three corrections
in seven days is listed under recurring drift.

Examples:
  fleet state show no-telnet
  fleet state show no-telnet --content > no-telnet.yaml` + strictExits,
				Flags: append(readFlags(), &cli.BoolFlag{Name: "content", Usage: `print the association as a file for "fleet state put"`}, strict()),
			}, 1, 1, e.forNames(e.stateShow)),
			leaf(&cli.Command{
				Name: "run", ArgsUsage: "NAME", Usage: "roll out an association now and wait for the result",
				Description: `Applies the newest version on the canaries, then on the other online hosts. If a rollout
is already running, waits for that one. The voters drive the rollout, so it continues if
you press Ctrl-C. To stop it, pause the association.

Example:
  fleet state run no-telnet` + rolloutExits,
				Flags: flags(followFlags(), outputFlag(), clientFlags()),
			}, 1, 1, e.forNames(e.stateRun)),
			leaf(&cli.Command{
				Name: "history", ArgsUsage: "[NAME [HOST]]", Usage: "list rollouts, or the recent runs on one host",
				Description: `Without a HOST, lists the rollouts of one association or of all, newest first.

Scheduled runs are recorded only on each host. With a HOST, which must be online, lists
its recent runs, the time of its next run, and the output of its last run.

Examples:
  fleet state history no-telnet
  fleet state history no-telnet web1` + requestExits,
				Flags: append(readFlags(), &cli.IntFlag{Name: "limit", Value: 20, Usage: "list at most `N` rollouts or runs; 0 lists all (default 20)"}),
			}, 0, 2, e.connected(e.stateHistory)),
			leaf(&cli.Command{
				Name: "pause", ArgsUsage: "NAME...", Usage: "stop applying associations",
				Description: `Hosts stop applying the association, and a rollout in progress is stopped. Offline hosts
continue until they reconnect. The association stays paused if you put it again.

Example:
  fleet state pause no-telnet` + requestExits, Flags: changeFlags(),
			}, 1, -1, e.forNames(func(c *cli.Context, api *client.Client) error { return e.statePause(c, api, true) })),
			leaf(&cli.Command{
				Name: "resume", ArgsUsage: "NAME...", Usage: "resume paused associations",
				Description: `Changes that were made during the pause are rolled out now.

Example:
  fleet state resume no-telnet` + requestExits, Flags: changeFlags(),
			}, 1, -1, e.forNames(func(c *cli.Context, api *client.Client) error { return e.statePause(c, api, false) })),
			leaf(&cli.Command{
				Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "NAME...", Usage: "delete associations",
				Description: `Hosts stop applying the association, but keep what it has applied. Offline hosts continue
until they reconnect. To undo its effect, first put it with the opposite state.

Example:
  fleet state rm no-telnet` + requestExits, Flags: changeFlags(),
			}, 1, -1, e.forNames(e.stateRm)),
		},
	}
}

// strictly returns the exit code of a listing.
func strictly(c *cli.Context, healthy bool, err error) error {
	if err == nil && !healthy && c.Bool("strict") {
		return exitError(ExitSome)
	}
	return err
}

func (e *env) stateLs(c *cli.Context, api *client.Client) error {
	if c.IsSet("host") {
		return e.stateOfHost(c, api)
	}
	all, err := associations.List(c.Context, api)
	if err != nil {
		return err
	}
	t, healthy := newTable("NAME", "HOSTS", "SCHEDULE", "NOTES"), true
	for _, v := range all {
		t.add(v.Name, syncText(v.Hosts), v.Schedule, associations.Notes(&v, associations.Unapplied(c.Context, api, &v)))
		healthy = healthy && associations.Healthy(&v)
	}
	names := operator.Map(all, func(v fleet.AssociationView) string { return v.Name })
	err = e.print(c, result{value: fleet.DescribeAssociationsResult{Associations: all}, names: names, table: t.write})
	for _, v := range all {
		e.warningLines(associations.ProblemWarnings(&v))
	}
	e.noteHidden(c, api)
	return strictly(c, healthy, err)
}

func (e *env) stateOfHost(c *cli.Context, api *client.Client) error {
	if c.String("host") == "" {
		return usagef("--host is empty")
	}
	host, err := targets.One(c.Context, api, c.String("host"), true)
	if err != nil {
		return err
	}
	all, err := associations.OfHost(c.Context, api, host.InstanceId)
	if err != nil {
		return err
	}
	t, healthy := newTable("NAME", "STATUS", "VERSION", "SINCE", "DETAILS"), true
	for _, h := range all {
		t.add(h.Name, syncWords[h.Status], versionNumber(h.Version), date(h.Since), associations.HostDetails(&h))
		healthy = healthy && associations.Compliant(&h)
	}
	names := operator.Map(all, func(h fleet.AssociationHost) string { return h.Name })
	return strictly(c, healthy, e.print(c, result{value: fleet.DescribeAssociationHostsResult{Hosts: all}, names: names, table: t.write}))
}

func (e *env) stateShow(c *cli.Context, api *client.Client) error {
	name := c.Args().First()
	if c.Bool("content") {
		a, err := associations.Content(c.Context, api, name)
		if err == nil {
			_, err = e.out.Write((&folder.AssociationFile{Name: name, Association: *a}).Format())
		}
		return err
	}
	d, err := associations.Describe(c.Context, api, name)
	if err != nil {
		return err
	}
	err = e.print(c, result{value: d, names: []string{name}, table: func(w io.Writer) {
		writeAssociation(w, d, associations.Unapplied(c.Context, api, &d.AssociationView))
		if r := d.Rollout; r != nil && !r.Activated {
			if i := slices.IndexFunc(r.Steps, func(s fleet.StepView) bool { return s.Hosts.Failed > 0 }); i >= 0 {
				e.notes([]string{"see the output of the rollout with: fleet command output " + string(r.Steps[i].CommandId)})
			}
		}
		if i := slices.IndexFunc(d.HostStatus, func(h fleet.AssociationHost) bool { return h.Status == fleet.SyncFailed }); i >= 0 {
			e.notes([]string{fmt.Sprintf("see a host's output with: fleet state history %s %s", name, d.HostStatus[i].Host)})
		}
	}})
	e.warningLines(associations.ProblemWarnings(&d.AssociationView))
	e.noteHidden(c, api)
	return strictly(c, associations.Healthy(&d.AssociationView), err)
}

func (e *env) stateHistory(c *cli.Context, api *client.Client) error {
	name, limit := c.Args().First(), c.Int("limit")
	if limit < 0 {
		return usagef("invalid --limit %d: expected 0 or more", limit)
	}
	if err := window.CheckName(name); err != nil && c.NArg() > 0 {
		return err
	}
	if c.NArg() == 2 {
		return e.stateRuns(c, api, limit)
	}
	read := limit
	if limit > 0 {
		read++ // a rollout is compared with the one before it
	}
	known, err := associations.History(c.Context, api, name, read)
	if err != nil {
		return err
	}
	all := known
	if limit > 0 {
		all = known[:min(limit, len(known))]
	}
	if len(all) == 0 {
		e.notes([]string{"there are no rollouts yet"})
	}
	ids := operator.Map(all, func(r fleet.ExecutionView) string { return r.ExecutionId })
	return e.print(c, result{value: fleet.DescribeExecutionsResult{Executions: all}, names: ids, table: func(w io.Writer) { writeRollouts(w, known, len(all), name == "") }})
}

func (e *env) stateRuns(c *cli.Context, api *client.Client, limit int) error {
	name := c.Args().First()
	host, own, err := associations.HostRuns(c.Context, api, name, c.Args().Get(1))
	if err != nil {
		return err
	}
	if len(own.Runs) == 0 {
		e.notes([]string{fmt.Sprintf("%s has not run %s", host.Name, name)})
	}
	if limit > 0 {
		own.Runs = own.Runs[:min(limit, len(own.Runs))]
	}
	ids := operator.Map(own.Runs, func(r fleet.AssociationRun) string { return string(r.CommandId) })
	return e.print(c, result{value: own, names: ids, table: func(w io.Writer) { writeHostRuns(w, own.Runs, own.Next) }})
}

func (e *env) statePause(c *cli.Context, api *client.Client, paused bool) error {
	changed := false
	for _, name := range c.Args().Slice() {
		before, err := associations.SetPaused(c.Context, api, name, paused)
		if err != nil {
			return err
		}
		if before.Paused == paused {
			continue
		}
		if changed = true; paused {
			e.noteCancelled(before)
		} else if before.ActiveVersion != before.Version {
			e.noteResumed(c, api, name)
		}
	}
	if changed && paused {
		e.notes([]string{"offline hosts continue until they reconnect"})
	}
	return e.ifUnchanged(changed, nil)
}

// noteResumed says what becomes of a version that is not active. A rollout that failed does not restart.
func (e *env) noteResumed(c *cli.Context, api *client.Client, name string) {
	switch v, err := associations.State(c.Context, api, name); {
	case err != nil:
	case associations.Busy(v) || associations.Passed(v):
		e.notes([]string{fmt.Sprintf("version %d is rolled out automatically; see the result with: fleet state show %s", v.Version, name)})
	default:
		e.notes([]string{fmt.Sprintf("the rollout of version %d did not pass; try again with: fleet state run %s", v.Version, name)})
	}
}

// warnOfStopped is called before a removal. The function that it returns prints the problems that are new.
func (e *env) warnOfStopped(c *cli.Context, api *client.Client, problems func(context.Context, *client.Client) []fleet.Warning) func() {
	added := definitions.WatchProblems(c.Context, api, problems)
	return func() { e.warningLines(added()) }
}

func (e *env) noteCancelled(v *fleet.AssociationView) {
	if associations.Rolling(v) {
		e.notes([]string{fmt.Sprintf("stopping the rollout of %s: hosts that have started finish their run, and no others start", v.Name)})
	}
}

func (e *env) stateRm(c *cli.Context, api *client.Client) error {
	all, err := associations.List(c.Context, api)
	if err != nil {
		return err
	}
	gone, err := definitions.Remove(c.Context, api, fleet.AssociationType, c.Args().Slice())
	for _, note := range gone {
		_ = e.removedBefore(note) // it prints the note
	}
	all = slices.DeleteFunc(all, func(v fleet.AssociationView) bool { return !slices.Contains(c.Args().Slice(), v.Name) })
	if err != nil || len(all) == 0 {
		return err
	}
	for _, v := range all {
		e.noteCancelled(&v)
	}
	e.notes([]string{"hosts keep what was applied; offline hosts continue to apply it until they reconnect"})
	return nil
}
