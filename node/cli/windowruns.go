package cli

// The commands for the runs of maintenance windows and rollouts.

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/executions"
	"fleet/node/operator/windows"
)

func (e *env) windowHistory(c *cli.Context, api *client.Client) error {
	name, limit := c.Args().First(), c.Int("limit")
	if limit < 0 {
		return usagef("invalid --limit %d: expected 0 or more", limit)
	}
	runs, err := windows.Runs.History(c.Context, api, name, limit)
	if err != nil {
		return err
	}
	if len(runs) == 0 {
		e.notes([]string{"there are no runs yet"})
	}
	ids := operator.Map(runs, func(r fleet.ExecutionView) string { return r.ExecutionId })
	return e.print(c, result{value: fleet.DescribeExecutionsResult{Executions: runs}, names: ids, table: func(w io.Writer) {
		t, zone, first := newTable("WINDOW", "RUN", "TIME", "STATUS", "RESULT"), runZones(c, api, name), min(1, c.NArg())
		for _, r := range runs {
			t.add(runSource(&r), shortRunID(&r), runTime(r.Due, zone(&r)), string(r.Status), windows.Summary(&r))
		}
		t.rows = operator.Map(t.rows, func(row []string) []string { return row[first:] })
		t.write(w)
	}})
}

// runZones returns the time zone for each run of the named window, or of any: its window's if
// the caller can read that, or else the local one.
func runZones(c *cli.Context, api *client.Client, name string) func(*fleet.ExecutionView) *time.Location {
	all, _ := api.Windows(c.Context, name) // times are printed with their zone either way
	return func(r *fleet.ExecutionView) *time.Location {
		for i := range all {
			if r.Type == fleet.WindowType && r.Name == all[i].Name {
				return windowZone(&all[i])
			}
		}
		return time.Local
	}
}

func shortRunID(r *fleet.ExecutionView) string { return fmt.Sprintf("%.8s", r.ExecutionId) }

func runSource(r *fleet.ExecutionView) string {
	if r.Type == fleet.RolloutType {
		return "rollout by " + r.Name
	}
	return r.Name
}

const maxHostList = 60 // columns

func (e *env) printRun(c *cli.Context, api *client.Client, r *fleet.ExecutionView) error {
	if r.Type == fleet.RunbookType {
		return e.printRunbookRun(c, api, r)
	}
	return e.print(c, result{value: r, names: []string{r.ExecutionId}, table: func(w io.Writer) {
		zone, kind, source := runZones(c, api, r.Name)(r), strings.ToLower(r.Type), r.Name
		if r.Type == fleet.RolloutType {
			kind, source = "type", "rollout"
		} else if r.Version > 0 {
			source += fmt.Sprintf(" version %d", r.Version)
		}
		trigger := "the schedule"
		if r.Type == fleet.AssociationType {
			trigger = "a change"
		}
		properties(w, "run", r.ExecutionId, kind, source, "owner", string(r.Owner), "started by", firstOf(string(r.StartedBy), trigger),
			"stopped by", string(r.StoppedBy), "time", runTime(r.Due, zone), "cutoff", runTime(r.StartBy, zone), "took", tookText(r.Started, r.Ended),
			"role", r.Role, "status", string(r.Status), "reason", firstOf(r.Reason, roleWaitText(r)), "hosts", windows.HostSummary(r))
		t := newTable("STEP", "STATUS", "COMMAND", "RESULT")
		for i := range r.Steps {
			s := &r.Steps[i]
			t.add(windows.StepName(s), string(s.Status), string(s.CommandId), windows.StepSummary(s))
		}
		writeTables(w, t, e.childRuns(c, api, r), answersTable(r.Approval))
		e.noteOutput(r)
	}})
}

// noteOutput says how to see the output of the first step that failed, or else of the last.
func (e *env) noteOutput(r *fleet.ExecutionView) {
	var example *fleet.StepView
	for i := range r.Steps {
		if s := &r.Steps[i]; s.CommandId != "" && (example == nil || example.Status != fleet.ExecutionFailed) {
			example = s
		}
	}
	if example != nil && example.CommandHidden {
		e.notes([]string{hiddenOutputText(example)})
	} else if example != nil && !example.Status.Final() { // its output would wait for all hosts
		e.notes([]string{fmt.Sprintf("see each host of step %q with: fleet command show %s", windows.StepName(example), example.CommandId)})
	} else if example != nil {
		e.notes([]string{fmt.Sprintf("see the output of step %q with: fleet command output %s", windows.StepName(example), example.CommandId)})
	}
}

// printStarted prints the ID of a run that the client does not wait for.
func (e *env) printStarted(c *cli.Context, id string) error {
	return e.print(c, result{value: fleet.SignalExecutionResult{ExecutionId: id}, names: []string{id}, table: func(w io.Writer) { fmt.Fprintln(w, escapeCell(id)) }})
}

func (e *env) windowRun(c *cli.Context, api *client.Client) error {
	id, err := windows.Start(c.Context, api, c.Args().First(), c.Bool("ignore-freeze"))
	if err != nil {
		return err
	}
	if c.Bool("detach") {
		return e.printStarted(c, id)
	}
	fmt.Fprintf(e.err, "started run %.8s\n", escapeCell(id))
	return e.followRun(c, api, id)
}

func (e *env) windowAttach(c *cli.Context, api *client.Client) error {
	name := c.Args().First()
	run, err := windows.Current(c.Context, api, name)
	if err != nil {
		return err
	}
	if run == nil {
		return fleet.Errorf(fleet.NotFound, "window %s has not run yet", name).WithHint("see when it will with: fleet window next %s", name)
	}
	if run.Type == fleet.RunbookType {
		return e.followRunbook(c, api, run.ExecutionId)
	}
	return e.followRun(c, api, run.ExecutionId)
}

// progressLog writes a line to stderr whenever the state of a subject changes.
type progressLog struct {
	env  *env
	last map[string]string
}

func (p progressLog) report(subject, text string) { p.reportAs(subject, subject, text) }

// reportAs is report for a subject whose name is not unique.
func (p progressLog) reportAs(key, subject, text string) {
	if p.last[key] != text && text != "" {
		p.env.say(subject + ": " + text)
	}
	p.last[key] = text
}

// reachable reports the error of a read that will be repeated, and returns whether there was none.
func (p progressLog) reachable(err error) bool {
	text := ""
	if err != nil {
		text = err.Error()
	}
	p.report("waiting for the voters", text)
	return err == nil
}

// run reports the steps of a run, or why they cannot be read.
func (p progressLog) run(r *fleet.ExecutionView, err error, name func(*fleet.StepView) string) {
	if !p.reachable(err) {
		return
	}
	p.report("role "+r.Role, roleWaitText(r))
	for i := range r.Steps {
		p.report(name(&r.Steps[i]), windows.StepSummary(&r.Steps[i]))
	}
}

// followRun reports the progress of a run on stderr, then prints it and returns its exit code.
func (e *env) followRun(c *cli.Context, api *client.Client, id string) error {
	log := e.newStepLog(c, api)
	run, err := executions.Wait(c.Context, api, id, func(r *fleet.ExecutionView, err error) {
		if log.run(r, err, windows.StepName); err == nil {
			log.tasks(r)
		}
	})
	if err != nil {
		fmt.Fprintf(e.err, "run %.8[1]s was not stopped; follow it with: fleet window attach %.8[1]s, or stop it with: fleet window stop %.8[1]s\n", escapeCell(id))
		return err
	}
	log.tasks(run)
	if err := e.printRun(c, api, run); err != nil || run.Status == fleet.ExecutionSuccess {
		return err
	}
	if n := run.Hosts; n.Failed+n.Offline+n.Partial+n.NotStarted > 0 || fleet.PatchesUnmatched.In(run.Reason) {
		return exitError(ExitSome)
	}
	failure := fleet.Errorf(fleet.Other, "the run ended as %s", strings.TrimSuffix(string(run.Status)+": "+run.Reason, ": "))
	if run.Status == fleet.ExecutionSkipped && fleet.RunFrozen.In(run.Reason) {
		return failure.WithHint("to start it anyway: fleet window run %s --ignore-freeze", run.Name)
	}
	return failure
}

func (e *env) windowStop(c *cli.Context, api *client.Client) error {
	id, err := windows.Stop(c.Context, api, c.Args().First())
	switch {
	case err != nil:
	case id == "":
		fmt.Fprintf(e.err, "nothing to do: %s is not running\n", c.Args().First())
	default:
		e.noteStopping(id)
	}
	return err
}

func (e *env) noteStopping(id string) {
	fmt.Fprintf(e.err, "stopping run %.8[1]s: hosts that have started finish their task, and no others start\nwait for it with: fleet window attach %.8[1]s\n", escapeCell(id))
}
