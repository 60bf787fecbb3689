package cli

// How runbooks and their runs are printed.

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/runbooks"
	"fleet/node/spec/runbook"
)

func (e *env) runbookShow(c *cli.Context, api *client.Client) error {
	reference := c.Args().First()
	run, err := runbooks.Runs.FindRun(c.Context, api, reference)
	switch {
	case err != nil:
		return err
	case run == nil && c.Bool("follow"):
		return usagef("--follow requires the ID of a run").WithHint("list runs with: fleet runbook history")
	case run != nil && c.Bool("content"):
		return usagef("--content requires the name of a runbook").WithHint("fleet runbook show %s:%d --content", run.Name, run.Version)
	case c.Bool("follow"):
		return e.followRunbook(c, api, run.ExecutionId)
	case run != nil:
		return e.printRunbookRun(c, api, run)
	}
	v, rb, err := runbooks.Content(c.Context, api, reference)
	if v != nil && c.Bool("content") {
		_, err = e.out.Write(v.Bytes())
		return err
	}
	if err != nil {
		return err
	}
	state, err := runbooks.State(c.Context, api, v.Name)
	if err != nil {
		return err
	}
	pins, err := runbooks.PinsOf(v)
	if err != nil {
		return err
	}
	defer e.warningLines(append(runbooks.Problems(state), pausedWarnings(state)...))
	value := struct {
		fleet.RunbookView
		Definition *fleet.DefinitionView `json:"Definition"` // the version that was asked for
	}{*state, v}
	return e.print(c, result{value: value, names: []string{v.Name}, table: func(w io.Writer) {
		parameters, needed := parameterTable(rb.Parameters)
		var last, runsAs string
		if state.Last != nil {
			last = shortRunID(state.Last) + " " + lastRunText(state.Last)
		}
		if v.Version == state.Version {
			runsAs = runsAsText(state)
		}
		properties(w, "name", v.Name, "description", firstLine(rb.Description), "version", versionText(v), "labels", strings.Join(v.Labels, " "),
			"changed", date(v.Modified), "owner", firstOf(v.Attributes[fleet.OwnerAttribute], string(v.Operator)),
			"permissions", firstOf(runsAs, "runs as whoever starts it"), "host", hostNamer(c, api)(v.Attributes[runbook.HostAttribute]),
			"outputs", strings.Join(rb.Outputs, " "), "last run", last, "run it", "fleet runbook run "+reference+needed)
		writeTables(w, parameters, runbookSteps(rb), runbookTriggers(rb), runbookPins(pins))
	}})
}

// writeTables writes the tables that have rows, each after an empty line.
func writeTables(w io.Writer, tables ...*table) {
	for _, t := range tables {
		if len(t.rows) > 1 {
			fmt.Fprintln(w)
			t.write(w)
		}
	}
}

func runbookSteps(rb *runbook.Runbook) *table {
	t := newTable("STEP", "ACTION", "ATTEMPTS", "ON FAILURE", "DESCRIPTION")
	for _, s := range rb.Steps {
		name, onFailure := s.Name, "abort"
		for loop := s.Loop; loop != nil; loop = loop.Loop {
			name = "  " + name
		}
		if s.OnFailure != nil {
			onFailure = "step " + s.OnFailure.Name
		} else if s.Continue {
			onFailure = "continue"
		}
		t.add(name, s.Action, fmt.Sprint(s.MaxAttempts), onFailure, firstLine(s.Description))
	}
	return t
}

func runbookTriggers(rb *runbook.Runbook) *table {
	t := newTable("TRIGGER", "PER HOUR", "PATTERN")
	for i, trigger := range rb.Triggers {
		t.add(fmt.Sprint(i+1), fmt.Sprint(trigger.PerHour), trigger.Pattern)
	}
	return t
}

func runbookPins(pins runbook.Pins) *table {
	t := newTable("PINNED", "TYPE", "VERSION")
	for _, key := range slices.Sorted(maps.Keys(pins)) {
		typ, name, _ := strings.Cut(key, "/")
		t.add(name, strings.ToLower(typ), fmt.Sprint(pins[key].Version))
	}
	return t
}

// runsAsText says when a runbook has its owner's permissions. It is empty if it never has.
func runsAsText(v *fleet.RunbookView) string {
	switch {
	case v.Delegated:
		return "runs as " + string(v.Owner)
	case v.Triggers > 0:
		return "triggers run as " + string(v.Owner)
	}
	return ""
}

func triggersText(v *fleet.RunbookView) string {
	if v.Paused {
		return fmt.Sprintf("%d (paused)", v.Triggers)
	}
	return fmt.Sprint(v.Triggers)
}

func lastRunText(r *fleet.ExecutionView) string {
	if r == nil {
		return ""
	}
	return date(r.Due) + " " + string(r.Status)
}

func tookText(started, ended fleet.Instant) string {
	if started == 0 || ended == 0 {
		return ""
	}
	return short(time.Duration(ended.Nanos() - started.Nanos()))
}

// valuePairs returns parameters, variables or outputs as arguments for properties, with a pair
// for each line. label precedes a name in the output, and prefix precedes it in run.Lists.
func valuePairs(run *fleet.RunView, label, prefix string, values map[string][]string) (pairs []string) {
	for _, name := range slices.Sorted(maps.Keys(values)) {
		key, text := escapeCell(label+name), strings.Join(values[name], ", ")
		if slices.Contains(run.Lists, prefix+name) {
			pairs = append(pairs, key, "["+text+"]")
			continue
		}
		for line := range strings.SplitSeq(firstOf(strings.TrimRight(text, "\r\n"), "(empty)"), "\n") {
			pairs, key = append(pairs, key, firstOf(strings.TrimSuffix(line, "\r"), " ")), " "
		}
	}
	return pairs
}

func (e *env) printRunbookRun(c *cli.Context, api *client.Client, r *fleet.ExecutionView) error {
	return e.print(c, result{value: r, names: []string{r.ExecutionId}, table: func(w io.Writer) {
		details := r.Run
		if details == nil {
			details = new(fleet.RunView)
		}
		properties(w, slices.Concat([]string{
			"run", r.ExecutionId, "runbook", fmt.Sprintf("%s version %d", r.Name, r.Version), "target", hostNamer(c, api)(details.Target),
			"started by", runbooks.Starter(r), "runs as", string(r.Owner), "role", r.Role, "stopped by", string(r.StoppedBy),
			"time", date(r.Due), "took", tookText(r.Started, r.Ended), "status", string(r.Status), "reason", firstOf(runbooks.Stopping(r), r.Reason, roleWaitText(r)),
		}, valuePairs(details, "parameter ", "", details.Parameters), valuePairs(details, "variable ", "variable:", details.Variables),
			valuePairs(details, "output ", "", details.Outputs))...)
		steps, outputs := newTable("STEP", "ACTION", "STATUS", "TOOK", "COMMAND", "RESULT"), newTable("STEP OUTPUT", "VALUE")
		var notes []string
		for i := range r.Steps {
			s := &r.Steps[i]
			steps.add(runbooks.StepName(s), s.Action, string(s.Status), tookText(s.Started, s.Ended), string(s.CommandId), runbooks.StepSummary(r, i))
			for pair := range slices.Chunk(valuePairs(details, s.Task+".", s.Task+".", s.Outputs), 2) {
				outputs.add(pair...)
			}
			if next := nextAction(r, i+1); next != "" {
				notes = append(notes, next)
			}
		}
		writeTables(w, steps, outputs, e.childRuns(c, api, r), answersTable(r.Approval))
		e.noteOutput(r)
		e.notes(notes)
	}})
}

// childRuns lists the runs that the steps of a runbook or window have started.
func (e *env) childRuns(c *cli.Context, api *client.Client, r *fleet.ExecutionView) *table {
	t := newTable("CHILD RUN", "STEP", "RUNBOOK", "TARGET", "STATUS", "RESULT")
	if !slices.ContainsFunc(r.Steps, func(s fleet.StepView) bool { return s.Runbook != "" }) {
		return t
	}
	all, err := runbooks.Children(c.Context, api, r.ExecutionId)
	if err != nil {
		e.notes([]string{"cannot list the child runs: " + err.Error()})
	}
	hostName := hostNamer(c, api)
	for i := range r.Steps {
		for _, child := range runbooks.StartedBy(r, i, all) {
			target := ""
			if child.Run != nil {
				target = hostName(child.Run.Target)
			}
			t.add(shortRunID(&child), r.Steps[i].Task, r.Steps[i].Runbook, target, string(child.Status), runbooks.Summary(&child))
		}
	}
	return t
}

func answersTable(a *fleet.ApprovalView) *table {
	t := newTable("APPROVER", "ANSWER", "TIME", "COMMENT")
	if a == nil {
		return t
	}
	for _, answer := range a.Answers {
		verdict := "denied"
		if answer.Lapsed != "" {
			verdict = "lapsed: " + answer.Lapsed
		} else if answer.Approved {
			verdict = "approved"
		}
		t.add(string(answer.Person), verdict, date(answer.Time), answer.Comment)
	}
	return t
}
