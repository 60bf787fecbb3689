package statecmd

// This file pauses, resumes, deletes and runs associations: the desired states that hosts apply on a
// schedule. A new version becomes the active one only after its rollout passes, so each command also
// reports its effect on the rollout.

import (
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/remoterun"
	"fleet/node/cli/staterollout"
	"fleet/node/fleet"
	"fleet/node/operator/associations"
	"fleet/node/operator/definitions"
	"fleet/node/spec/association"
)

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

	if newest, err := associations.Newest(c.Context, api, v); err == nil && association.Continues(newest) {
		env.Notes([]string{fmt.Sprintf("version %d does not run now; %s", v.Version, association.NextRunText(newest, env.Now()))})
		return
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

	var leftovers []fleet.Warning
	for _, name := range c.Args().Slice() {
		leftovers = append(leftovers, associations.RemovalLeftovers(c.Context, api, name)...)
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
	env.WarningLines(leftovers)
	return nil
}

func followFlags() []cli.Flag {
	return cmdenv.Flags([]cli.Flag{remoterun.Opt.Detach.Define("do not wait for the rollout")},
		cmdenv.YesFlag("do not ask for confirmation"), cmdenv.QuietFlag())
}

// noRolloutID is passed to staterollout.Follow for a rollout that this command did not start.
const noRolloutID = ""

func stateRun(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	v, err := associations.State(c.Context, api, c.Args().First())
	if err != nil {
		return err
	}
	if opt.Release.IsSet(c) {
		return stateRelease(env, c, api)
	}

	// Package staterollout takes the result of a put. A run is like a put that stores no new version.
	put := definitions.PutResult{Name: v.Name, Version: v.Version, Unchanged: true}
	if associations.Busy(v) && !v.Paused {
		if associations.Rolling(v) || v.Problem == "" { // otherwise Follow reports v.Problem instead
			env.Notes([]string{"a rollout is already running or waiting to start"})
		}
		return staterollout.FollowRun(env, c, api, put, noRolloutID)
	}

	n := v.Hosts
	totalHosts := n.InSync + n.Corrected + n.Drifted + n.Failed + n.Unknown
	if err := env.ConfirmMany(c, totalHosts); err != nil {
		return err
	}

	id, err := associations.Start(c.Context, api, v.Name)
	if err != nil {
		return err
	}
	return staterollout.FollowRun(env, c, api, put, id)
}
