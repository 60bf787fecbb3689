package remoterun

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/runbooks"
	"fleet/node/operator/windows"
	"fleet/node/spec/schedule"
	"fleet/node/spec/window"
)

// This file prints a run: one execution of a runbook, maintenance window, rollout or association.
// A run consists of steps. A step can send a command to hosts, or start runbooks as child runs.

func tookText(started, ended fleet.Instant) string {
	if started == 0 || ended == 0 {
		return ""
	}
	return display.Short(time.Duration(ended.Nanos() - started.Nanos()))
}

// valuePairs formats a run's parameters, variables or outputs as alternating keys and values,
// one pair per printed line. Each key is label+name.
//
// Every value is stored as a slice, so only run.Lists tells a list with one item from a string.
// It has qualified names, such as "variable:Hosts" or "myStep.Hosts"; qualifier is the part
// before the name.
func valuePairs(run *fleet.RunView, label, qualifier string, values map[string][]string) (pairs []string) {
	const blank = " " // an empty cell would be omitted, or shown as "-"

	for _, name := range slices.Sorted(maps.Keys(values)) {
		key := display.EscapeCell(label + name)
		text := strings.Join(values[name], ", ")
		if slices.Contains(run.Lists, qualifier+name) {
			pairs = append(pairs, key, "["+text+"]")
			continue
		}

		text = cmdenv.FirstOf(strings.TrimRight(text, "\r\n"), "(empty)")
		for line := range strings.SplitSeq(text, "\n") {
			line = strings.TrimSuffix(line, "\r")
			pairs = append(pairs, key, cmdenv.FirstOf(line, blank))
			key = blank // only the first line shows the key
		}
	}
	return pairs
}

// PrintRunbookRun prints a run of a runbook, with its steps, outputs, child runs and approvals.
func PrintRunbookRun(env *cmdenv.Env, c *cli.Context, api *client.Client, r *fleet.ExecutionView) error {
	table := func(w io.Writer) { writeRunbookRun(env, c, api, w, r) }
	return env.Print(c, cmdenv.Result{Value: r, Names: []string{r.ExecutionId}, Table: table})
}

func writeRunbookRun(env *cmdenv.Env, c *cli.Context, api *client.Client, w io.Writer, r *fleet.ExecutionView) {
	details := r.Run
	if details == nil {
		details = new(fleet.RunView)
	}

	hostName := HostNamer(c, api)
	pairs := []string{
		"run", r.ExecutionId,
		"runbook", fmt.Sprintf("%s version %d", r.Name, r.Version),
		"target", hostName(details.Target),
		"started by", runbooks.Starter(r),
		"runs as", string(r.Owner),
		"role", r.Role,
		"stopped by", string(r.StoppedBy),
		"time", display.Date(r.Due),
		"took", tookText(r.Started, r.Ended),
		"status", string(r.Status),
		"reason", cmdenv.FirstOf(runbooks.Stopping(r), r.Reason, roleWaitText(r)),
		"person", string(r.Person),
	}

	const unqualified = ""
	pairs = append(pairs, valuePairs(details, "parameter ", unqualified, details.Parameters)...)
	pairs = append(pairs, valuePairs(details, "variable ", "variable:", details.Variables)...)
	pairs = append(pairs, valuePairs(details, "output ", unqualified, details.Outputs)...)
	display.WriteProperties(w, pairs...)

	display.WriteTables(w, stepsTable(r), stepOutputsTable(r, details), childRuns(env, c, api, r), answersTable(r.Approval))
	noteOutput(env, r)
	env.Notes(nextActions(r))
}

func stepsTable(r *fleet.ExecutionView) *display.Table {
	t := display.NewTable("STEP", "ACTION", "STATUS", "TOOK", "COMMAND", "RESULT")
	for i := range r.Steps {
		s := &r.Steps[i]
		took := tookText(s.Started, s.Ended)
		t.Add(runbooks.StepName(s), s.Action, string(s.Status), took, string(s.CommandId), runbooks.StepSummary(r, i))
	}
	return t
}

func stepOutputsTable(r *fleet.ExecutionView, details *fleet.RunView) *display.Table {
	t := display.NewTable("STEP OUTPUT", "VALUE")
	for _, step := range r.Steps {
		qualifier := step.Task + "." // also the label, so that outputs are shown as STEP.NAME
		pairs := valuePairs(details, qualifier, qualifier, step.Outputs)
		for pair := range slices.Chunk(pairs, 2) {
			t.Add(pair...)
		}
	}
	return t
}

// nextActions returns a hint for each step that waits to be approved or continued.
func nextActions(r *fleet.ExecutionView) (hints []string) {
	for number := 1; number <= len(r.Steps); number++ {
		if hint := nextAction(r, number); hint != "" {
			hints = append(hints, hint)
		}
	}
	return hints
}

// childRuns lists the runs that the steps of a runbook or window have started.
func childRuns(env *cmdenv.Env, c *cli.Context, api *client.Client, r *fleet.ExecutionView) *display.Table {
	t := display.NewTable("CHILD RUN", "STEP", "RUNBOOK", "TARGET", "STATUS", "RESULT")
	if !slices.ContainsFunc(r.Steps, func(s fleet.StepView) bool { return s.Runbook != "" }) {
		return t
	}

	all, err := runbooks.Children(c.Context, api, r.ExecutionId)
	if err != nil {
		// The parent run is still worth printing.
		env.Notes([]string{"cannot list the child runs: " + err.Error()})
	}

	hostName := HostNamer(c, api)
	for i := range r.Steps {
		for _, child := range runbooks.StartedBy(r, i, all) {
			target := ""
			if child.Run != nil {
				target = hostName(child.Run.Target)
			}
			t.Add(display.ShortRunID(&child), r.Steps[i].Task, r.Steps[i].Runbook, target, string(child.Status), runbooks.Summary(&child))
		}
	}
	return t
}

func answersTable(a *fleet.ApprovalView) *display.Table {
	t := display.NewTable("APPROVER", "ANSWER", "TIME", "COMMENT")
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
		t.Add(string(answer.Person), verdict, display.Date(answer.Time), answer.Comment)
	}
	return t
}

// RunZones returns a function that gives the time zone in which to print a run: the zone of
// its window, or the local zone if the caller cannot read that window. It loads the named
// window, or all windows if name is empty.
func RunZones(c *cli.Context, api *client.Client, name string) func(*fleet.ExecutionView) *time.Location {
	all, _ := api.Windows(c.Context, name) // falling back to local time is safe, because the zone is printed
	return func(r *fleet.ExecutionView) *time.Location {
		for i := range all {
			if r.Type == fleet.WindowType && r.Name == all[i].Name {
				return WindowZone(&all[i])
			}
		}
		return time.Local
	}
}

// sourceProperty returns the property that names what a run belongs to, such as "window" and
// "sunday version 3".
func sourceProperty(r *fleet.ExecutionView) (key, value string) {
	switch {
	case r.Type == fleet.RolloutType:
		return "type", "rollout"
	case r.Version > 0:
		return strings.ToLower(r.Type), fmt.Sprintf("%s version %d", r.Name, r.Version)
	}
	return strings.ToLower(r.Type), r.Name
}

// PrintRun prints a run of a window, rollout, association or runbook.
func PrintRun(env *cmdenv.Env, c *cli.Context, api *client.Client, r *fleet.ExecutionView) error {
	if r.Type == fleet.RunbookType {
		return PrintRunbookRun(env, c, api, r)
	}

	table := func(w io.Writer) {
		zoneOf := RunZones(c, api, r.Name)
		writeRunProperties(w, r, zoneOf(r))
		display.WriteTables(w, taskStepsTable(r), childRuns(env, c, api, r), answersTable(r.Approval))
		noteOutput(env, r)
	}
	return env.Print(c, cmdenv.Result{Value: r, Names: []string{r.ExecutionId}, Table: table})
}

func writeRunProperties(w io.Writer, r *fleet.ExecutionView, zone *time.Location) {
	kind, source := sourceProperty(r)
	trigger := "the schedule"
	if r.Type == fleet.AssociationType {
		trigger = "a change"
	}

	display.WriteProperties(w,
		"run", r.ExecutionId,
		kind, source,
		"owner", string(r.Owner),
		"started by", cmdenv.FirstOf(string(r.StartedBy), trigger),
		"stopped by", string(r.StoppedBy),
		"time", RunTime(r.Due, zone),
		"cutoff", RunTime(r.StartBy, zone),
		"took", tookText(r.Started, r.Ended),
		"role", r.Role,
		"status", string(r.Status),
		"reason", cmdenv.FirstOf(r.Reason, roleWaitText(r)),
		"hosts", windows.HostSummary(r),
		"person", string(r.Person),
	)
}

// taskStepsTable lists the steps of a window, rollout or association.
func taskStepsTable(r *fleet.ExecutionView) *display.Table {
	t := display.NewTable("STEP", "STATUS", "COMMAND", "RESULT")
	for i := range r.Steps {
		s := &r.Steps[i]
		t.Add(windows.StepName(s), string(s.Status), string(s.CommandId), windows.StepSummary(s))
	}
	return t
}

// noteOutput prints how to see the output of the first command that failed, or else of the last.
func noteOutput(env *cmdenv.Env, r *fleet.ExecutionView) {
	var example *fleet.StepView
	for i := range r.Steps {
		if r.Steps[i].CommandId == "" {
			continue
		}
		example = &r.Steps[i]
		if example.Status == fleet.ExecutionFailed {
			break
		}
	}
	if example == nil {
		return
	}

	var note string
	switch {
	case example.CommandHidden:
		note = hiddenOutputText(example)
	case !example.Status.Final():
		// "fleet command output" would block until all hosts finish.
		note = fmt.Sprintf("see each host of step %q with: fleet command show %s", windows.StepName(example), example.CommandId)
	default:
		note = fmt.Sprintf("see the output of step %q with: fleet command output %s", windows.StepName(example), example.CommandId)
	}
	env.Notes([]string{note})
}

// WindowZone returns the time zone of a window's schedule, or UTC if it cannot be loaded.
func WindowZone(w *fleet.WindowView) *time.Location {
	if zone, err := schedule.Zone(strings.TrimSpace(w.ScheduleTimezone)); err == nil {
		return zone
	}
	return time.UTC
}

// RunTime formats a time of a run in zone. It returns "" if the time is not set.
func RunTime(at fleet.Instant, zone *time.Location) string {
	if at == 0 {
		return ""
	}
	return time.Unix(0, at.Nanos()).In(zone).Format(window.TimeLayout)
}
