package staterollout

// This file implements "fleet apply --wait". "fleet apply" stores the definitions in a folder. The
// voters then roll out each association (a desired state of hosts) that has changed, and --wait
// reports whether all of them took effect.
//
// Another operator may store newer definitions meanwhile, and a rollout does not record which apply
// caused it. A new rollout is therefore known to run this folder's definitions only while those are
// still the newest. checkCurrent verifies that before a rollout is reported or retried, and once more
// at the end.

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/associations"
	"fleet/node/operator/definitions"
	"fleet/node/operator/folders"
	"fleet/node/spec/association"
	"fleet/node/spec/nodeset"
)

// Applied is a folder that has just been committed.
type Applied struct {
	Env     *cmdenv.Env
	Command *cli.Context
	API     *client.Client
	Plan    *folders.Plan
	Strict  bool // an online host without a result is a failure

	notRun []string // the associations that needed no rollout
}

// Await follows the rollouts of the folder's associations, retries those whose last one failed,
// and checks that they are in effect. It returns the first failure.
func (a *Applied) Await() (failure error) {
	var rolledOut []string
	for _, name := range a.Plan.Associations {
		err := a.awaitRollout(name)
		if isFatal(err) {
			return err
		}
		if err == nil {
			rolledOut = append(rolledOut, name)
		}
		failure = cmp.Or(failure, err)
	}

	// Rollouts can take long, so look at the hosts only after the last one.
	for _, name := range rolledOut {
		err := a.checkInEffect(name)
		if isFatal(err) {
			return err
		}
		failure = cmp.Or(failure, err)
	}

	if err := a.checkCurrent(); err != nil {
		return err
	}
	if len(a.notRun) > 0 {
		a.Env.Notes([]string{"unchanged, so not run again: " + fleet.FewOf(a.notRun) + "; check the hosts now with: fleet diff DIR --hosts"})
	}
	return failure
}

// isFatal reports whether err ends the wait for all associations. An ExitError does not: it is
// only the exit code of a failure that has already been printed.
func isFatal(err error) bool {
	return err != nil && !errors.As(err, new(cmdenv.ExitError))
}

func (a *Applied) checkCurrent() error { return a.Plan.CheckCurrent(a.Command.Context, a.API) }

// awaitRollout follows or retries the rollout of one association, unless it needs none.
func (a *Applied) awaitRollout(name string) error {
	v, err := associations.AwaitedState(a.Command.Context, a.API, name)
	if err != nil {
		return err
	}
	if v.Paused {
		return nil // checkInEffect reports it
	}

	// Plan.States was read before the apply, so a different version or rollout is a new one.
	unchanged := slices.ContainsFunc(a.Plan.States, func(old fleet.AssociationView) bool {
		return old.Name == v.Name && old.Version == v.Version && reflect.DeepEqual(old.Rollout, v.Rollout)
	})
	if associations.Busy(v) || !unchanged {
		return a.follow(v, startedByVoters)
	}

	// Storing the association started no rollout, so its earlier state decides.
	if v.Deferred != "" {
		a.Env.Notes([]string{name + ": " + associations.DeferredText(v)})
		return nil
	}
	if associations.Passed(v) {
		a.notRun = append(a.notRun, name)
		return nil
	}

	// If the association has a problem, it is still retried, but the problem sets the exit code.
	problemExit := a.reportProblem(v)
	retryErr := a.retry(v)
	if isFatal(retryErr) {
		return retryErr
	}
	return cmp.Or(problemExit, retryErr)
}

// startedByVoters replaces the ID of a rollout that this client did not start.
const startedByVoters = ""

// follow prints a heading, and follows the rollout of the newest version.
func (a *Applied) follow(v *fleet.AssociationView, rolloutID string) error {
	fmt.Fprintf(a.Env.Out, "association %s:\n", v.Name)
	put := definitions.PutResult{Name: v.Name, Version: v.Version}
	ended, err := awaitEnd(a.Env, a.Command, a.API, put, rolloutID)
	if err != nil {
		return err
	}

	if err := a.checkCurrent(); err != nil {
		return err
	}
	return report(a.Env, a.Command, a.API, put, ended)
}

// retry repeats a rollout that did not pass. If the version is active and may run only at its
// scheduled times, that rollout is only reported.
func (a *Applied) retry(v *fleet.AssociationView) error {
	if v.ActiveVersion == v.Version {
		active, err := associations.Active(a.Command.Context, a.API, v)
		if err != nil {
			return err
		}
		if association.AwaitsSchedule(active) {
			return a.follow(v, startedByVoters)
		}
	}

	if err := a.checkCurrent(); err != nil {
		return err
	}
	a.Env.Say("the last rollout of " + v.Name + " did not pass; trying again")
	id, err := associations.Start(a.Command.Context, a.API, v.Name)
	if err != nil {
		return err
	}
	return a.follow(v, id)
}

// checkInEffect fails if hosts do not apply an association as its file describes it.
func (a *Applied) checkInEffect(name string) error {
	v, err := associations.AwaitedState(a.Command.Context, a.API, name)
	if err != nil {
		return err
	}

	switch {
	case v.Paused && a.Plan.PausedInFile(name):
		a.Env.Notes([]string{name + " is paused, so nothing is rolled out"})
		return nil
	case v.Paused:
		a.warn(name, "it is paused, so nothing is rolled out", `resume it with: fleet state resume `+name+`, or add "Paused: true" to its file`)
		return cmdenv.ExitError(cmdenv.ExitFailed)
	case v.Problem != "":
		return a.reportProblem(v)
	case !associations.Passed(v):
		a.warn(name, "a later rollout has not passed", "see it with: fleet state show "+name)
		return cmdenv.ExitError(cmdenv.ExitFailed)
	}
	return a.checkHosts(v)
}

// checkHosts names the online hosts on which the active version is not known to be in effect.
func (a *Applied) checkHosts(v *fleet.AssociationView) error {
	offlineExit := a.checkOfflineHosts(v)
	if isFatal(offlineExit) {
		return offlineExit
	}

	// Both functions return the hosts that failed or have no result. With Strict, a missing result
	// is a failure, so AwaitHosts first gives the hosts some time to report.
	find := associations.Behind
	if a.Strict {
		find = associations.AwaitHosts
	}
	behind, err := find(a.Command.Context, a.API, v)
	if err != nil {
		return err
	}
	if len(behind) == 0 {
		return offlineExit
	}

	remedy := fmt.Sprintf("see why with: fleet state show %s; try again with: fleet state run %[1]s", v.Name)
	groups := associations.Groups(behind)
	for _, g := range groups[:min(len(groups), maxFailures)] {
		outcome := "it has no result on "
		if g.Status == fleet.SyncFailed {
			outcome = "it failed on "
		}
		hosts := display.Truncate(nodeset.Fold(g.Hosts), display.MaxHostList)
		a.warn(v.Name, display.JoinNonEmpty(": ", outcome+hosts, g.Reason), remedy)
	}

	if a.Strict || associations.AnyFailed(behind) {
		return cmdenv.ExitError(cmdenv.ExitSome)
	}
	return nil
}

// reportProblem prints why an association cannot run, and returns the exit code. It returns nil if it can.
func (a *Applied) reportProblem(v *fleet.AssociationView) error {
	if v.Problem == "" {
		return nil
	}
	a.Env.WarningLines(associations.ProblemWarnings(v))
	return cmdenv.ExitError(cmdenv.ExitFailed)
}

func (a *Applied) warn(name, cause, remedy string) {
	a.Env.WarningLines([]fleet.Warning{{Message: "association " + name + " is not in effect: " + cause, Remedy: remedy}})
}
