// Package staterollout follows the rollout of an association and prints its result, for
// "fleet state" and "fleet apply --wait".
//
// An association is a desired state that hosts apply on their own schedule. Each change is stored
// as a new version, which the voters first roll out: on the canaries, then on the other hosts.
// The version becomes the active one only if that rollout passes. Until then, hosts keep the
// version that was active before.
package staterollout

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/remoterun"
	"fleet/node/fleet"
	"fleet/node/operator/associations"
	"fleet/node/operator/definitions"
	"fleet/node/operator/windows"
	"fleet/node/spec/association"
	"fleet/node/spec/nodeset"
)

const maxFailures = 10 // distinct reasons that are printed

// Result is the result of "state put" and "state run".
type Result struct {
	*fleet.AssociationView
	Unchanged bool                   `json:"Unchanged,omitempty"` // no version was stored
	Failures  []associations.Failure `json:"Failures,omitempty"`
}

// Print prints r. In table format, it prints the given lines instead.
func Print(env *cmdenv.Env, c *cli.Context, r Result, lines ...string) error {
	return env.Print(c, cmdenv.Result{Value: r, Names: []string{r.Name}, Table: func(w io.Writer) {
		for _, line := range lines {
			if line != "" {
				fmt.Fprintln(w, display.EscapeCell(line))
			}
		}
	}})
}

// ActiveText names the active version, and counts the hosts by status.
func ActiveText(v *fleet.AssociationView) string {
	return fmt.Sprintf("version %d is active: %s", v.ActiveVersion, SyncText(v.Hosts))
}

// Start starts a rollout and follows it.
func Start(env *cmdenv.Env, c *cli.Context, api *client.Client, put definitions.PutResult) error {
	id, err := associations.Start(c.Context, api, put.Name)
	if err != nil {
		return err
	}
	return Follow(env, c, api, put, id)
}

// Follow reports the progress of a version's rollout on stderr, then prints the result
// and returns its exit code. started is the ID of the rollout if the caller has started it, or "".
func Follow(env *cmdenv.Env, c *cli.Context, api *client.Client, put definitions.PutResult, started string) error {
	if remoterun.Opt.Detach.Get(c) {
		v, err := associations.State(c.Context, api, put.Name)
		if err != nil {
			return err
		}
		env.Notes([]string{"see the result of the rollout with: fleet state show " + put.Name})
		return Print(env, c, Result{AssociationView: v, Unchanged: put.Unchanged})
	}

	v, err := awaitEnd(env, c, api, put, started)
	if err != nil {
		return err
	}
	return report(env, c, api, put, v)
}

// FollowRun is Follow for a caller who wants hosts to run the version now. It fails if the rollout
// passes without running anything, as it does when no host matches.
func FollowRun(env *cmdenv.Env, c *cli.Context, api *client.Client, put definitions.PutResult, started string) error {
	if remoterun.Opt.Detach.Get(c) {
		return Follow(env, c, api, put, started)
	}

	v, err := awaitEnd(env, c, api, put, started)
	if err != nil {
		return err
	}
	if err := report(env, c, api, put, v); err != nil {
		return err
	}
	if len(v.Rollout.Steps) == 0 {
		return fleet.Errorf(fleet.NotFound, "%s did not run on any host", v.Name).WithHint("see its hosts and schedule with: fleet state show %s", v.Name)
	}
	return nil
}

// awaitEnd reports the progress of a version's rollout, and returns the association's state after it.
func awaitEnd(env *cmdenv.Env, c *cli.Context, api *client.Client, put definitions.PutResult, started string) (*fleet.AssociationView, error) {
	v, err := associations.Follow(c.Context, api, put.Name, put.Version, started, progressOf(env, put.Version))
	if err != nil && fleet.KindOf(err) != fleet.NotFound {
		env.Say(fmt.Sprintf("the rollout was not stopped; see it with: fleet state show %[1]s, or stop it with: fleet state pause %[1]s", put.Name))
	}
	return v, err
}

// report prints the result of awaitEnd, and returns its exit code.
func report(env *cmdenv.Env, c *cli.Context, api *client.Client, put definitions.PutResult, v *fleet.AssociationView) error {
	if v.Version > put.Version {
		return fleet.Errorf(fleet.Conflict, "version %d replaced version %d", v.Version, put.Version).
			WithHint("see the rollouts with: fleet state history %s", v.Name)
	}

	r := Result{AssociationView: v, Unchanged: put.Unchanged}
	ofOtherVersion := v.Rollout != nil && v.Rollout.Version != 0 && v.Rollout.Version != put.Version
	if v.Pending || v.Rollout == nil || ofOtherVersion {
		return reportNotStarted(env, c, r)
	}
	return reportEnd(env, c, api, r)
}

// progressOf returns the callbacks that report the rollout of a version on stderr.
func progressOf(env *cmdenv.Env, version uint32) associations.Progress {
	log := remoterun.ProgressLog{Env: env, Last: map[string]string{}}
	return associations.Progress{
		Pending: func(v *fleet.AssociationView) {
			log.Report("waiting", cmdenv.FirstOf(v.Problem, "the rollout has not started yet"))
		},
		Rollout: func(r *fleet.ExecutionView, err error) {
			if err == nil {
				log.Report("offline", offlineText(r))
			}

			ofEarlierVersion := err == nil && r.Version != 0 && r.Version < version
			if ofEarlierVersion {
				log.Report("waiting", fmt.Sprintf("hosts are finishing their runs of version %d", r.Version))
				return
			}
			log.Run(r, err, stepName)
		},
	}
}

// offlineText names the offline hosts that a rollout waits for, or returns "".
func offlineText(r *fleet.ExecutionView) string {
	if len(r.Steps) == 0 {
		return ""
	}
	offline := r.Steps[len(r.Steps)-1].Offline
	if offline == nil {
		return ""
	}

	hosts := display.Count(offline.Count, "host")
	if len(offline.Names) == offline.Count {
		hosts = display.Truncate(nodeset.Fold(offline.Names), display.MaxHostList)
	}
	return "the rollout waits for " + hosts + `; see "If a host goes offline" in docs/configure/desired-state.md`
}

func stepName(s *fleet.StepView) string {
	if s.Canaries {
		return "canaries"
	}
	return windows.StepName(&fleet.StepView{Task: "hosts", Round: s.Round})
}

// effectiveVersionText describes which version hosts apply after an unsuccessful rollout.
func effectiveVersionText(v *fleet.AssociationView) string {
	switch {
	case v.Paused:
		return "the association is paused"
	case v.ActiveVersion == 0:
		return "no version is active"
	}
	return fmt.Sprintf("version %d stays active", v.ActiveVersion)
}

// reportNotStarted prints why a rollout has not started, and returns its exit code.
func reportNotStarted(env *cmdenv.Env, c *cli.Context, r Result) error {
	line := fmt.Sprintf("the rollout of version %d has not started; %s", r.Version, effectiveVersionText(r.AssociationView))
	if err := Print(env, c, r, line); err != nil {
		return err
	}

	env.WarningLines(associations.ProblemWarnings(r.AssociationView))
	if associations.WaitsForCanaries(r.AssociationView) {
		return cmdenv.ExitError(cmdenv.ExitSome)
	}
	return cmdenv.ExitError(cmdenv.ExitFailed)
}

// summaryLines describes how a rollout ended, and why hosts failed.
func summaryLines(v *fleet.AssociationView, failures []associations.Failure) []string {
	rollout := v.Rollout
	ending := "passed"
	if !rollout.Activated || associations.FailedButActivated(v) {
		ending = associations.RolloutEnding(rollout)
	}

	lines := []string{display.JoinNonEmpty(": ", "rollout "+ending, windows.Summary(rollout))}
	for _, f := range failures[:min(len(failures), maxFailures)] {
		hosts := display.Truncate(nodeset.Fold(f.Hosts), display.MaxHostList)
		lines = append(lines, fmt.Sprintf("  %s: %s", hosts, f.Reason))
	}
	return lines
}

// reportEnd prints the result of a finished rollout, and returns its exit code.
func reportEnd(env *cmdenv.Env, c *cli.Context, api *client.Client, r Result) (err error) {
	rollout := r.Rollout
	r.Failures, err = associations.Failures(c.Context, api, rollout)
	if err != nil {
		env.Notes([]string{"cannot read why hosts failed: " + err.Error()})
	}
	printDiffs(env, c, api, rollout)

	lines := summaryLines(r.AssociationView, r.Failures)
	switch {
	case !rollout.Activated:
		lines = append(lines, effectiveVersionText(r.AssociationView)+fallbackText(c, api, r.AssociationView))
	case r.Deferred != "" && rollout.Status == fleet.ExecutionSuccess:
		env.Notes([]string{associations.DeferredText(r.AssociationView)})
		lines = []string{fmt.Sprintf("version %d is active", r.ActiveVersion)}
	case len(rollout.Steps) == 0: // the rollout had nothing to run
		if rollout.Status == fleet.ExecutionSkipped && !r.IsRunbook {
			env.Notes([]string{"no patches were installed: " + rollout.Reason})
		} else {
			env.Notes([]string{rollout.Reason})
		}
		lines = []string{fmt.Sprintf("version %d is active", r.ActiveVersion)}
	default:
		// Hosts report their status after the rollout, so wait for them and count again.
		associations.AwaitReports(c.Context, api, rollout)
		if now, err := associations.State(c.Context, api, r.Name); err == nil {
			r.Hosts = now.Hosts
		}
		lines = append(lines, ActiveText(r.AssociationView))
		printRemarks(env, c, api, r.Name)
	}

	if err := Print(env, c, r, lines...); err != nil {
		return err
	}
	if len(r.Failures) > 0 {
		env.Notes([]string{"see the output with: fleet command output " + string(r.Failures[0].CommandId)})
	}
	if rollout.Activated && rollout.Hosts.Offline > 0 && !runByVoters(c, api, r.AssociationView) {
		env.Notes([]string{"offline hosts that have not applied this version do so when they reconnect; the others keep their schedule"})
		noteOldHosts(env, c, api, rollout)
	}
	return cmp.Or(reportStranded(env, c, api, r.AssociationView), rolloutExit(c, r.AssociationView))
}

// rolloutExit returns the exit code for a rollout that has ended; see rolloutExits in statecmd.
func rolloutExit(c *cli.Context, v *fleet.AssociationView) error {
	rollout := v.Rollout
	n := rollout.Hosts
	incomplete := n.Failed+offlineFailures(c, rollout)+n.Partial+n.NotStarted > 0 || rollout.HostsDropped
	switch {
	case incomplete && rollout.Status != fleet.ExecutionCancelled:
		return cmdenv.ExitError(cmdenv.ExitSome)
	case !rollout.Activated, associations.FailedButActivated(v):
		return cmdenv.ExitError(cmdenv.ExitFailed)
	}
	return nil
}

// runByVoters reports whether hosts never run the active version on their own.
func runByVoters(c *cli.Context, api *client.Client, v *fleet.AssociationView) bool {
	a, err := associations.Active(c.Context, api, v)
	return err == nil && association.RunByVoters(a)
}

// fallbackText describes what happens to hosts that ran a version whose rollout failed.
func fallbackText(c *cli.Context, api *client.Client, v *fleet.AssociationView) string {
	hostsThatRan := v.Rollout.Hosts.Succeeded + v.Rollout.Hosts.Failed
	switch {
	case hostsThatRan == 0 || v.Paused || v.ActiveVersion == v.Version:
		return ""
	case v.ActiveVersion != 0 && associations.Reapplies(c.Context, api, v):
		return returnText(c, api, v, hostsThatRan)
	}
	return fmt.Sprintf("; the hosts stay as version %d left them", v.Version)
}

// returnText is fallbackText for an active version that hosts apply again. Only its own hosts do so.
func returnText(c *cli.Context, api *client.Client, v *fleet.AssociationView, hostsThatRan int) string {
	stranded, err := associations.Stranded(c.Context, api, v)
	if err != nil {
		return fmt.Sprintf("; the hosts that ran version %d return to it, if it selects them", v.Version)
	}
	if len(stranded) == 0 {
		return fmt.Sprintf("; the hosts that ran version %d return to it", v.Version)
	}

	names := display.Truncate(nodeset.Fold(stranded), display.MaxHostList)
	text := fmt.Sprintf("; it does not select %s, so the changes of version %d remain there", names, v.Version)
	if len(stranded) < hostsThatRan {
		text += fmt.Sprintf("; the other hosts return to version %d", v.ActiveVersion)
	}
	return text
}

// printDiffs prints on stderr how a rollout changed files, or would change them.
func printDiffs(env *cmdenv.Env, c *cli.Context, api *client.Client, rollout *fleet.ExecutionView) {
	// Diffs that were read before an error are printed too.
	diffs, commandWithMore, err := associations.Diffs(c.Context, api, rollout)
	for _, d := range diffs {
		env.Say(display.Truncate(nodeset.Fold(d.Hosts), display.MaxHostList) + ":")
		for line := range strings.Lines(d.Text) {
			fmt.Fprintln(env.Err, "  "+display.Escape(strings.TrimSuffix(line, "\n")))
		}
	}

	if err != nil {
		env.Notes([]string{"cannot read the diffs of files: " + err.Error()})
	} else if commandWithMore != "" && len(diffs) > 0 {
		env.Notes([]string{"see the other hosts with: fleet command output " + string(commandWithMore)})
	}
}

// SyncText formats the number of hosts with each status.
func SyncText(n fleet.SyncCounts) string {
	var drifted string
	if n.Drifted > 0 {
		drifted = fmt.Sprintf("%d drifted, ", n.Drifted)
	}
	return fmt.Sprintf("%d in sync, %d corrected, %s%d failed, %d unknown", n.InSync, n.Corrected, drifted, n.Failed, n.Unknown)
}
