package statecmd

// This file implements "fleet state ls" and "show". They report whether hosts match their
// associations: the desired states that they apply on a schedule.

import (
	"fmt"
	"io"
	"slices"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/cli/staterollout"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/associations"
	"fleet/node/operator/definitions"
	"fleet/node/operator/targets"
	"fleet/node/spec/folder"
)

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
