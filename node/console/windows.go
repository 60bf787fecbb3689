package console

import (
	"context"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/freezes"
	"fleet/node/operator/targets"
	"fleet/node/operator/windows"
	"fleet/node/spec/bashism"
	"fleet/node/spec/policy"
	"fleet/node/spec/window"
)

var windowRoutes = []Route{
	read("windows.list", listWindows),
	read("windows.freezes", listWindowFreezes),
	read("windows.describe", describeWindow),
	read("windows.history", listWindowRuns),
	action("windows.preview", previewWindow),
	action("windows.start", startWindow),
	action("windows.stop", stopWindow),
	action("windows.pause", pauseWindow),
	action("windows.delete", deleteWindow),
	read("windows.calendar", showCalendar),
}

type windowList struct {
	Windows []fleet.WindowView
	Total   int
}

func listWindows(ctx context.Context, c *caller, _ none) (windowList, error) {
	all, err := windows.List(ctx, c.api)
	list := windowList{Windows: first(all, maxDefinitions), Total: len(all)}
	for i := range list.Windows {
		list.Windows[i].Last = briefExecution(list.Windows[i].Last)
	}
	return list, err
}

type windowFreeze struct {
	Name, Description, State string
	Windows                  []string
	Periods                  int
	Nearest                  *fleet.FreezePeriod
}

type windowFreezes struct {
	Freezes []windowFreeze
	Total   int
}

func listWindowFreezes(ctx context.Context, c *caller, _ none) (windowFreezes, error) {
	all, err := freezes.List(ctx, c.api)
	now := time.Now()
	shown := operator.Map(first(all, maxDefinitions), func(f *freezes.Freeze) windowFreeze {
		return windowFreeze{
			Name:        f.Name,
			Description: f.Description,
			State:       freezes.State(&f.Freeze, now),
			Windows:     f.Windows,
			Periods:     len(f.Periods),
			Nearest:     freezes.Nearest(&f.Freeze, now),
		}
	})
	return windowFreezes{Freezes: shown, Total: len(all)}, err
}

// A windowTask is a task of a window, or what an association applies.
type windowTask struct {
	Name                    string
	Priority                int
	Hosts                   *int // number of hosts currently selected; nil if unknown
	Action, Targets, Limits string
	Script                  string
	Parameters              map[string][]string
}

func windowTaskOf(w *fleet.Window, t *fleet.WindowTask) windowTask {
	typed := bashism.TypedTask(*t)
	task := windowTask{
		Name:       t.Name,
		Priority:   t.Priority,
		Script:     typed.Script,
		Parameters: typed.Parameters,
		Action:     windows.TaskAction(t, func(string) string { return "script" }),
		Targets:    strings.Join(operator.Map(window.TargetsOf(w, t), windows.TargetText), "; "),
		Limits:     windows.TaskLimits(t),
	}
	if windows.RunsOnce(t) {
		task.Targets = ""
	}
	return task
}

type windowDetail struct {
	fleet.WindowView
	StartDate, EndDate, Cutoff string
	Tasks                      []windowTask
	Upcoming                   []windows.Occurrence
	Warnings                   []fleet.Warning
}

// describeWindow reads all hosts and windows to find overlaps, so the page does not poll it.
func describeWindow(ctx context.Context, c *caller, req definitionName) (windowDetail, error) {
	if _, err := windows.State(ctx, c.api, req.Name); err != nil {
		return windowDetail{}, err
	}
	d, err := windows.Describe(ctx, c.api, req.Name, time.Now())
	if err != nil {
		return windowDetail{}, err
	}

	d.Last = briefExecution(d.Last)
	w := d.Content
	tasks := operator.Map(windows.OrderedTasks(w), func(t fleet.WindowTask) windowTask {
		task := windowTaskOf(w, &t)
		if n, known := d.Hosts[t.Name]; known {
			task.Hosts = &n
		}
		return task
	})

	return windowDetail{
		WindowView: d.WindowView,
		StartDate:  w.StartDate,
		EndDate:    w.EndDate,
		Cutoff:     w.Cutoff,
		Tasks:      tasks,
		Upcoming:   d.Upcoming,
		Warnings:   d.Warnings,
	}, nil
}

type windowHistory struct {
	executionList
	State *fleet.WindowView // nil if the window was deleted
}

func listWindowRuns(ctx context.Context, c *caller, req executionQuery) (windowHistory, error) {
	state, err := windows.State(ctx, c.api, req.Name)
	if err != nil && fleet.KindOf(err) != fleet.NotFound {
		return windowHistory{}, err
	}
	if state != nil {
		state.Last = briefExecution(state.Last)
	}

	runs, err := windows.Runs.History(ctx, c.api, req.Name, req.limit()+1)
	return windowHistory{executionListOf(runs, req.limit()), state}, err
}

func previewWindow(ctx context.Context, c *caller, req definitionName) (targetPreview, error) {
	w, err := windows.Content(ctx, c.api, req.Name)
	if err != nil {
		return targetPreview{}, err
	}
	return c.previewTasks(ctx, w)
}

// previewTasks returns the hosts that the tasks select, as far as the caller can read them.
func (c *caller) previewTasks(ctx context.Context, w *fleet.Window) (targetPreview, error) {
	nodes, err := targets.Describe(ctx, c.api, fleet.DescribeNodesRequest{Brief: true})
	if err != nil {
		return targetPreview{}, err
	}
	access, err := targets.AccessOf(ctx, c.api)
	if err != nil {
		return targetPreview{}, err
	}

	hosts := &targets.Selection{Nodes: windows.Matching(nodes, w)}
	if access.HidesHosts() {
		hosts.Notes = []string{"Other hosts may be affected too. You see only those " + access.Extent(policy.ReadHosts)}
	}
	if slices.ContainsFunc(w.Tasks, func(t fleet.WindowTask) bool { return t.Runbook != "" }) {
		hosts.Notes = append(hosts.Notes, "The steps of a runbook can select other hosts")
	}
	return c.preview(ctx, hosts)
}

type windowStart struct {
	definitionVersion
	IgnoreFreeze bool
}

func startWindow(ctx context.Context, c *caller, req windowStart) (none, error) {
	state, err := windows.State(ctx, c.api, req.Name)
	if err != nil {
		return none{}, err
	}
	if err := req.require(state.Version); err != nil {
		return none{}, err
	}

	_, err = windows.Start(ctx, c.api, req.Name, req.IgnoreFreeze)
	return none{}, err
}

// stopWindow stops one run of a window. It takes the run's ID, so that it cannot stop a later
// run that the operator has not confirmed.
func stopWindow(ctx context.Context, c *caller, req struct{ Run string }) (none, error) {
	if err := window.CheckName(req.Run); err != nil { // an empty ID would match all runs
		return none{}, err
	}
	_, err := windows.Stop(ctx, c.api, req.Run)
	return none{}, err
}

func pauseWindow(ctx context.Context, c *caller, req definitionPause) (none, error) {
	_, err := windows.SetPaused(ctx, c.api, req.Name, req.Paused)
	return none{}, err
}

func deleteWindow(ctx context.Context, c *caller, req definitionName) (none, error) {
	_, err := definitions.Remove(ctx, c.api, fleet.WindowType, []string{req.Name})
	return none{}, err
}
