package events

import (
	"fmt"
	"slices"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/protocol/patchwire"
	"fleet/node/spec/window"
	"fleet/raftfsm/state"
)

func (l Line) patchReportEvents() []Event {
	r := l.Record
	d := detail{"run-id": r.Target}
	if name := r.Detail["Window"]; name != "" {
		d["window-name"] = name
	}

	title := "Patch report"
	if r.Detail["Undo"] != "" {
		title = "Patch undo report"
	}
	what := join(" of window ", title, r.Detail["Window"])
	outcome := join("; ", patchwire.Tally(l.number), r.Detail["Reason"])
	summary := formatSummary(what, outcome, fmt.Sprintf("fleet patch report %.8s", r.Target))
	return []Event{l.event(SourceFleet, TypePatchReport, summary, false, nil, d)} // the run's own event reports any failure
}

func (l Line) upcomingEvents() []Event {
	r := l.Record
	what := fmt.Sprintf("Window %s opens on %s", r.Target, r.Detail["Local"])
	summary := formatSummary(what, cut(r.Detail["Plan"]), "fleet window show "+r.Target)
	return []Event{l.event(SourceFleet, TypeUpcoming, summary, false, windowARN(r.Target), detail{
		"window-id":   window.ID(r.Target),
		"window-name": r.Target,
		"start-time":  r.Detail["Start"],
		"lead":        r.Detail["Lead"],
	})}
}

// PatchRunOf returns the patch run's ID if the event is that run's report or end, and "" otherwise.
func PatchRunOf(v state.View, e *fleet.Event) string {
	switch e.DetailType {
	case TypePatchReport:
		return e.Text("run-id")
	case typeWindowRun, TypeRollout:
		// Each of these types has only one of the two IDs.
		run := v.Execution(e.Text("window-execution-id") + e.Text("execution-id"))
		ended := e.Text("end-time") != ""
		installs := func(s fleet.ExecutionStep) bool { return s.Installs }
		if run != nil && ended && slices.ContainsFunc(run.Steps, installs) {
			return run.ID
		}
	case TypeCommand:
		if c := v.Command(fleet.CommandID(e.Text("command-id"))); c != nil && e.Failure() && engine.IsPatchInstall(v, c) {
			return string(c.ID)
		}
	}
	return ""
}
