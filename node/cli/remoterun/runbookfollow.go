package remoterun

// This file reports the progress of a runbook run.

import (
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/executions"
	"fleet/node/operator/run"
	"fleet/node/operator/runbooks"
	"fleet/node/operator/targets"
	"fleet/node/operator/windows"
	"fleet/node/spec/runbook"
)

// FollowRunbook reports the steps of a run on stderr, then prints its outputs and returns its exit code.
func FollowRunbook(env *cmdenv.Env, c *cli.Context, api *client.Client, id string) error {
	log := newStepLog(env, c, api)
	r, err := executions.Wait(c.Context, api, id, log.handleUpdate)
	if err != nil {
		env.Tellf("run %.8[1]s was not stopped; follow it with: fleet runbook show %.8[1]s --follow, or stop it with: fleet runbook stop %.8[1]s\n", display.EscapeCell(id))
		return err
	}
	log.handleUpdate(r, nil) // the final state

	err = env.Print(c, cmdenv.Result{Value: r, Names: []string{r.ExecutionId}, Table: func(w io.Writer) {
		if r.Run != nil {
			display.WriteProperties(w, valuePairs(r.Run, "", "", r.Run.Outputs)...)
		}
	}})
	if err != nil {
		return err
	}

	if r.Status == fleet.ExecutionSuccess {
		env.Say(display.JoinNonEmpty(" in ", "run "+display.ShortRunID(r)+" succeeded", tookText(r.Started, r.Ended)))
		if r.LeftOutCount > 0 {
			env.Notes([]string{windows.Summary(r)})
		}
		return nil
	}

	failure := fleet.Errorf(fleet.Other, "the run ended as %s", display.JoinNonEmpty(": ", string(r.Status), r.Reason)).
		WithHint("see its steps with: fleet runbook show %s", display.ShortRunID(r))
	hostsFailed := r.Status != fleet.ExecutionCancelled && slices.ContainsFunc(r.Steps, failedOnHosts)
	if r.Status == fleet.ExecutionIncomplete || hostsFailed {
		env.Fail(failure) // an ExitError has no message, so print it here
		return cmdenv.ExitError(cmdenv.ExitSome)
	}
	return failure
}

func failedOnHosts(s fleet.StepView) bool {
	failed := s.Status.Final() && s.Status != fleet.ExecutionSuccess && s.Status != fleet.ExecutionCancelled
	return failed && s.Hosts.Failed+s.Hosts.Offline > 0
}

// stepLog writes a line to stderr whenever a step of a run, or of a child run, changes.
//
// Each update has the whole state of a run, not only what is new. stepLog walks all of it, and
// relies on ProgressLog to drop the lines that have not changed. A step can start other runbooks
// as child runs, whose lines have a prefix such as "web1 > ".
type stepLog struct {
	ProgressLog
	c        *cli.Context
	api      *client.Client
	hostName func(id string) string
	ended    map[string]bool // the runs (by ID) and steps (by stepKey) whose end has been reported
}

func newStepLog(env *cmdenv.Env, c *cli.Context, api *client.Client) *stepLog {
	return &stepLog{
		ProgressLog: ProgressLog{Env: env, Last: map[string]string{}},
		c:           c,
		api:         api,
		hostName:    HostNamer(c, api),
		ended:       map[string]bool{},
	}
}

// HostNamer returns a function that replaces the ID of a host with its name, if the caller can read it.
func HostNamer(c *cli.Context, api *client.Client) func(text string) string {
	names := sync.OnceValue(func() map[fleet.NodeID]string {
		nodes, _ := targets.Describe(c.Context, api, fleet.DescribeNodesRequest{Brief: true}) // on error, show IDs instead of names
		byID := map[fleet.NodeID]string{}
		for i := range nodes {
			byID[nodes[i].InstanceId] = nodes[i].Name
		}
		return byID
	})

	return func(text string) string {
		id, err := fleet.ParseNodeID(text)
		if err != nil {
			return text
		}
		return cmdenv.FirstOf(names()[id], text)
	}
}

// handleUpdate handles one update from executions.Wait: the state of the run, or why it cannot be read.
func (l *stepLog) handleUpdate(r *fleet.ExecutionView, err error) {
	if l.checkReachable(err) {
		l.reportSteps("", r)
	}
}

// reportSteps reports what has changed in a run. prefix names the parents of a child run.
func (l *stepLog) reportSteps(prefix string, r *fleet.ExecutionView) {
	l.reportAs(r.ExecutionId+"/role", prefix+"role "+r.Role, roleWaitText(r))
	l.reportAs(r.ExecutionId+"/stop", prefix+"run "+display.ShortRunID(r), runbooks.Stopping(r))

	// A loop is listed before the steps of its body, but its end should be printed after them:
	// "loop, body1, body2, next" is reported as "body1, body2, loop, next". So a loop that has
	// ended waits on a stack until the first step outside of it.
	var endedLoops []int // indexes in r.Steps; the innermost is last
	for i := range r.Steps {
		s := &r.Steps[i]
		endedLoops = l.leaveLoops(prefix, r, endedLoops, s.Loop)
		if s.Action == runbook.ActionLoop && s.Status.Final() {
			endedLoops = append(endedLoops, i)
		} else {
			l.reportStep(prefix, r, i)
		}
	}
	l.leaveLoops(prefix, r, endedLoops, noLoop)
}

// A step's number is its index plus 1, which leaves 0 for these meanings.
const (
	noLoop      = 0 // as StepView.Loop: the step is outside of all loops
	roleRequest = 0 // as the step of an approval: the run's request for a role, before any step
)

// leaveLoops reports the loops that the next step is outside of, innermost first, and returns the
// others. loops has indexes in r.Steps. enclosing is the step number of the next step's loop.
func (l *stepLog) leaveLoops(prefix string, r *fleet.ExecutionView, loops []int, enclosing int) []int {
	enclosingIndex := enclosing - 1
	for len(loops) > 0 {
		innermost := loops[len(loops)-1]
		if innermost <= enclosingIndex { // the step's own loop, or one around that
			break
		}
		l.reportStep(prefix, r, innermost)
		loops = loops[:len(loops)-1]
	}
	return loops
}

// stepKey identifies a step among those of all runs. Names are not unique, because loops repeat steps.
func stepKey(r *fleet.ExecutionView, index int) string {
	return fmt.Sprint(r.ExecutionId, "/", index)
}

// reportStep reports the child runs of r.Steps[i], and then the step itself.
func (l *stepLog) reportStep(prefix string, r *fleet.ExecutionView, i int) {
	s := &r.Steps[i]
	key := stepKey(r, i)
	if l.ended[key] {
		return
	}

	l.reportChildren(prefix, r, i)
	l.reportAs(key, prefix+runbooks.StepName(s), stepProgress(r, i))
	l.ended[key] = s.Status.Final()
	if failedOnHosts(*s) && s.CommandId != "" {
		l.printFailedOutput(s)
	}
}

// reportChildRuns reports the runbooks that a window's run has started, without its own steps.
func (l *stepLog) reportChildRuns(r *fleet.ExecutionView) {
	for i := range r.Steps {
		if key := stepKey(r, i); !l.ended[key] {
			l.reportChildren("", r, i)
			l.ended[key] = r.Steps[i].Status.Final()
		}
	}
}

// reportChildren reports the runs that r.Steps[step] has started.
func (l *stepLog) reportChildren(prefix string, r *fleet.ExecutionView, step int) {
	if r.Steps[step].Runbook == "" {
		return
	}

	// Best effort: the step's summary still shows the number of child runs.
	all, _ := runbooks.Children(l.c.Context, l.api, r.ExecutionId)
	for _, child := range runbooks.StartedBy(r, step, all) {
		l.reportChild(prefix, &child)
	}
}

func (l *stepLog) reportChild(prefix string, r *fleet.ExecutionView) {
	if l.ended[r.ExecutionId] {
		return
	}

	name := prefix + r.Name
	if r.Run != nil && r.Run.Target != "" {
		name = prefix + l.hostName(r.Run.Target)
	}
	l.reportSteps(name+" > ", r)

	l.ended[r.ExecutionId] = r.Status.Final()
	if r.Status.Final() {
		l.Env.Say(fmt.Sprintf("%s: run %s: %s", name, display.ShortRunID(r), display.JoinNonEmpty(": ", string(r.Status), r.Reason)))
	}
}

// printFailedOutput prints the output of the hosts on which a step's command failed, if it can be read.
func (l *stepLog) printFailedOutput(s *fleet.StepView) {
	if s.CommandHidden {
		l.Env.Notes([]string{hiddenOutputText(s)})
		return
	}

	if results, err := run.Present(l.c.Context, l.api, s.CommandId); err == nil {
		l.printFailedGroups(s, &Answers{Answers: results})
	}
	l.Env.Notes([]string{"see all of its output with: fleet command output " + string(s.CommandId)})
}

// printFailedGroups prints the most common results of a step's failed hosts to stderr.
func (l *stepLog) printFailedGroups(s *fleet.StepView, a *Answers) {
	const maxGroups = 5
	const raw = false

	// writeFold uses colors if stdout is a terminal, but here it writes to stderr.
	env := *l.Env
	env.OutTTY = env.ErrTTY

	succeeded := func(g run.Group) bool { return g.Example.Status == "Success" }
	failed := slices.DeleteFunc(a.unwrittenGroups(), succeeded)
	for _, group := range failed[:min(len(failed), maxGroups)] {
		// A step that times out cancels its command. Show that cause instead of "Cancelled".
		if s.Status == fleet.ExecutionCutOff && group.Example.Status == "Cancelled" {
			group.Example.StatusDetails = string(s.Status)
		}
		writeFold(&env, env.Err, a, group, raw)

		failedWithExitCode := group.Example.ResponseCode > 0
		if group.Example.Reason != "" && !failedWithExitCode {
			env.Say("  " + group.Example.Reason)
		}
	}
}

// hiddenOutputText returns the note to print if the caller lacks permission to read a step's output.
func hiddenOutputText(s *fleet.StepView) string {
	return fmt.Sprintf("you may not read the output of step %q; give this command ID to someone who may read its hosts: %s", s.Task, s.CommandId)
}

// stepProgress describes the state of a step, and what it waits for.
func stepProgress(r *fleet.ExecutionView, index int) string {
	summary := runbooks.StepSummary(r, index)
	if status := r.Steps[index].Status; status.Final() {
		return display.JoinNonEmpty(": ", string(status), summary)
	}
	return display.JoinNonEmpty("; ", cmdenv.FirstOf(summary, "running"), nextAction(r, index+1))
}

// roleWaitText describes the wait for the approvers of a role, before any step.
func roleWaitText(r *fleet.ExecutionView) string {
	if !runbooks.AwaitsApproval(r, roleRequest) {
		return ""
	}
	return runbooks.ApprovalText(r.Approval) + "; " + nextAction(r, roleRequest)
}

// nextAction returns a hint with the CLI command that approves or continues a waiting step, or
// "". Steps count from 1; step 0 is the run's request for a role.
func nextAction(r *fleet.ExecutionView, step int) string {
	switch {
	case runbooks.AwaitsApproval(r, step):
		return "to approve it: fleet approve " + display.ShortRunID(r)
	case step > 0 && runbooks.PausedAt(r) == step:
		return "to continue: fleet runbook continue " + display.ShortRunID(r)
	}
	return ""
}
