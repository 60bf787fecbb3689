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
	r, err := executions.Wait(c.Context, api, id, log.progress)
	if err != nil {
		fmt.Fprintf(env.Err, "run %.8[1]s was not stopped; follow it with: fleet runbook show %.8[1]s --follow, or stop it with: fleet runbook stop %.8[1]s\n", display.EscapeCell(id))
		return err
	}
	log.progress(r, nil)

	err = env.Print(c, cmdenv.Result{Value: r, Names: []string{r.ExecutionId}, Table: func(w io.Writer) {
		if r.Run != nil {
			display.Properties(w, valuePairs(r.Run, "", "", r.Run.Outputs)...)
		}
	}})
	if err != nil {
		return err
	}

	if r.Status == fleet.ExecutionSuccess {
		env.Say(display.JoinSet(" in ", "run "+display.ShortRunID(r)+" succeeded", tookText(r.Started, r.Ended)))
		if r.LeftOutCount > 0 {
			env.Notes([]string{windows.Summary(r)})
		}
		return nil
	}

	err = fleet.Errorf(fleet.Other, "the run ended as %s", display.JoinSet(": ", string(r.Status), r.Reason)).
		WithHint("see its steps with: fleet runbook show %s", display.ShortRunID(r))
	hostsFailed := r.Status != fleet.ExecutionCancelled && slices.ContainsFunc(r.Steps, failedOnHosts)
	if r.Status == fleet.ExecutionIncomplete || hostsFailed {
		env.Fail(err)
		return cmdenv.ExitError(cmdenv.ExitSome)
	}
	return err
}

func failedOnHosts(s fleet.StepView) bool {
	failed := s.Status.Final() && s.Status != fleet.ExecutionSuccess && s.Status != fleet.ExecutionCancelled
	return failed && s.Hosts.Failed+s.Hosts.Offline > 0
}

// stepLog writes a line to stderr whenever a step of a run, or of a child run, changes.
type stepLog struct {
	ProgressLog
	c        *cli.Context
	api      *client.Client
	hostName func(id string) string
	ended    map[string]bool // the runs and steps whose end has been reported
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

func (l *stepLog) progress(r *fleet.ExecutionView, err error) {
	if l.reachable(err) {
		l.steps("", r)
	}
}

// steps reports what has changed in a run. prefix names the parents of a child run.
func (l *stepLog) steps(prefix string, r *fleet.ExecutionView) {
	l.reportAs(r.ExecutionId+"/role", prefix+"role "+r.Role, roleWaitText(r))
	l.reportAs(r.ExecutionId+"/stop", prefix+"run "+display.ShortRunID(r), runbooks.Stopping(r))

	// A loop is listed before its steps, but its end is reported after them.
	var endedLoops []int // indexes in r.Steps; the innermost is last
	for i := range r.Steps {
		s := &r.Steps[i]
		endedLoops = l.leaveLoops(prefix, r, endedLoops, s.Loop)
		if s.Action == runbook.ActionLoop && s.Status.Final() {
			endedLoops = append(endedLoops, i)
		} else {
			l.step(prefix, r, i)
		}
	}
	l.leaveLoops(prefix, r, endedLoops, 0)
}

// leaveLoops reports the loops that the next step is outside of, innermost first, and returns the
// others. enclosing is the number of that step's loop, counted from 1, or 0 if it is in none.
func (l *stepLog) leaveLoops(prefix string, r *fleet.ExecutionView, loops []int, enclosing int) []int {
	for len(loops) > 0 {
		innermost := loops[len(loops)-1]
		if innermost < enclosing {
			break
		}
		l.step(prefix, r, innermost)
		loops = loops[:len(loops)-1]
	}
	return loops
}

func (l *stepLog) step(prefix string, r *fleet.ExecutionView, i int) {
	s := &r.Steps[i]
	key := fmt.Sprint(r.ExecutionId, "/", i)
	if l.ended[key] {
		return
	}

	l.children(prefix, r, i)
	l.reportAs(key, prefix+runbooks.StepName(s), stepProgress(r, i))
	l.ended[key] = s.Status.Final()
	if failedOnHosts(*s) && s.CommandId != "" {
		l.failures(s)
	}
}

// tasks reports the child runs of a window's run.
func (l *stepLog) tasks(r *fleet.ExecutionView) {
	for i := range r.Steps {
		if key := fmt.Sprint(r.ExecutionId, "/", i); !l.ended[key] {
			l.children("", r, i)
			l.ended[key] = r.Steps[i].Status.Final()
		}
	}
}

func (l *stepLog) children(prefix string, r *fleet.ExecutionView, step int) {
	if r.Steps[step].Runbook == "" {
		return
	}

	// Best effort: the step's summary still shows the number of child runs.
	all, _ := runbooks.Children(l.c.Context, l.api, r.ExecutionId)
	for _, child := range runbooks.StartedBy(r, step, all) {
		l.child(prefix, &child)
	}
}

func (l *stepLog) child(prefix string, r *fleet.ExecutionView) {
	if l.ended[r.ExecutionId] {
		return
	}

	name := prefix + r.Name
	if r.Run != nil && r.Run.Target != "" {
		name = prefix + l.hostName(r.Run.Target)
	}
	l.steps(name+" > ", r)

	l.ended[r.ExecutionId] = r.Status.Final()
	if r.Status.Final() {
		l.Env.Say(fmt.Sprintf("%s: run %s: %s", name, display.ShortRunID(r), display.JoinSet(": ", string(r.Status), r.Reason)))
	}
}

// failures prints the output of the hosts on which a command failed.
func (l *stepLog) failures(s *fleet.StepView) {
	const maxGroups = 5
	if s.CommandHidden {
		l.Env.Notes([]string{hiddenOutputText(s)})
		return
	}

	// All of this goes to stderr. Work on a copy, so that piped results are not formatted for a terminal.
	env := new(*l.Env)
	env.OutTTY = env.ErrTTY
	if present, err := run.Present(l.c.Context, l.api, s.CommandId); err == nil {
		a := &Answers{Answers: present}
		failed := slices.DeleteFunc(a.Groups(nil, false), func(g run.Group) bool { return g.Example.Status == "Success" })
		for _, g := range failed[:min(len(failed), maxGroups)] {
			if s.Status == fleet.ExecutionCutOff && g.Example.Status == "Cancelled" { // the timeout cancelled it
				g.Example.StatusDetails = string(s.Status)
			}
			writeFold(env, env.Err, a, g, false)
			if g.Example.Reason != "" && g.Example.ResponseCode <= 0 {
				env.Say("  " + g.Example.Reason)
			}
		}
	}

	env.Notes([]string{"see all of its output with: fleet command output " + string(s.CommandId)})
}

// hiddenOutputText returns the note to print if the caller lacks permission to read a step's output.
func hiddenOutputText(s *fleet.StepView) string {
	return fmt.Sprintf("you may not read the output of step %q; give this command ID to someone who may read its hosts: %s", s.Task, s.CommandId)
}

// stepProgress describes the state of a step, and what it waits for.
func stepProgress(r *fleet.ExecutionView, step int) string {
	if s := &r.Steps[step]; s.Status.Final() {
		return display.JoinSet(": ", string(s.Status), runbooks.StepSummary(r, step))
	}
	return display.JoinSet("; ", cmdenv.FirstOf(runbooks.StepSummary(r, step), "running"), nextAction(r, step+1))
}

// roleWaitText describes the wait for the approvers of a role, before any step.
func roleWaitText(r *fleet.ExecutionView) string {
	if !runbooks.AwaitsApproval(r, 0) {
		return ""
	}
	return runbooks.ApprovalText(r.Approval) + "; " + nextAction(r, 0)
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
