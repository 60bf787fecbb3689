package remoterun

import (
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/executions"
	"fleet/node/operator/windows"
)

// PrintStarted prints the ID of a run that the client does not wait for.
func PrintStarted(env *cmdenv.Env, c *cli.Context, id string) error {
	return env.Print(c, cmdenv.Result{
		Value: fleet.SignalExecutionResult{ExecutionId: id},
		Names: []string{id},
		Table: func(w io.Writer) { fmt.Fprintln(w, display.EscapeCell(id)) },
	})
}

// ProgressLog writes a line to stderr whenever the state of a subject changes.
type ProgressLog struct {
	Env  *cmdenv.Env
	Last map[string]string
}

// Report prints the state of a subject, unless it is empty or unchanged.
func (p ProgressLog) Report(subject, text string) { p.reportAs(subject, subject, text) }

// reportAs is like Report, for a subject whose name is not unique.
func (p ProgressLog) reportAs(key, subject, text string) {
	if p.Last[key] != text && text != "" {
		p.Env.Say(subject + ": " + text)
	}
	p.Last[key] = text
}

// checkReachable reports whether err is nil. Otherwise it prints the error; the caller retries the read.
func (p ProgressLog) checkReachable(err error) bool {
	text := ""
	if err != nil {
		text = err.Error()
	}
	p.Report("waiting for the voters", text)
	return err == nil
}

// Run reports the steps of a run, or why they cannot be read.
func (p ProgressLog) Run(r *fleet.ExecutionView, err error, name func(*fleet.StepView) string) {
	if !p.checkReachable(err) {
		return
	}
	p.Report("role "+r.Role, roleWaitText(r))
	for i := range r.Steps {
		p.Report(name(&r.Steps[i]), windows.StepSummary(&r.Steps[i]))
	}
}

// FollowRun reports the progress of a run on stderr, then prints it and returns its exit code.
func FollowRun(env *cmdenv.Env, c *cli.Context, api *client.Client, id string) error {
	log := newStepLog(env, c, api)
	run, err := executions.Wait(c.Context, api, id, func(r *fleet.ExecutionView, err error) {
		log.Run(r, err, windows.StepName)
		if err == nil {
			log.reportChildRuns(r)
		}
	})
	if err != nil {
		env.Tellf("run %.8[1]s was not stopped; follow it with: fleet window attach %.8[1]s, or stop it with: fleet window stop %.8[1]s\n", display.EscapeCell(id))
		return err
	}

	log.reportChildRuns(run)
	if err := PrintRun(env, c, api, run); err != nil {
		return err
	}
	if run.Status == fleet.ExecutionSuccess {
		return nil
	}

	unsuccessful := run.Hosts.Failed + run.Hosts.Offline + run.Hosts.Partial + run.Hosts.NotStarted
	if unsuccessful > 0 || run.Status == fleet.ExecutionIncomplete || run.Has(fleet.PatchesUnmatched) {
		return cmdenv.ExitError(cmdenv.ExitSome)
	}

	failure := fleet.Errorf(fleet.Other, "the run ended as %s", strings.TrimSuffix(string(run.Status)+": "+run.Reason, ": "))
	if run.Status == fleet.ExecutionSkipped && run.Has(fleet.RunFrozen) {
		return failure.WithHint("to start it anyway: fleet window run %s --ignore-freeze", run.Name)
	}
	return failure
}
