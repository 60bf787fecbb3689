package windows

// Descriptions of windows and runs that all front ends share.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/bashism"
	"fleet/node/spec/nodeset"
)

// Abbreviate shortens a list to fit a table cell.
func Abbreviate(list string) string {
	const columns = 60
	if r := []rune(list); len(r) > columns {
		return string(r[:columns-3]) + "..."
	}
	return list
}

// OrderedTasks returns the tasks of a window in the order in which they run.
func OrderedTasks(w *fleet.Window) []fleet.WindowTask {
	return slices.SortedStableFunc(slices.Values(w.Tasks), func(a, b fleet.WindowTask) int { return cmp.Compare(a.Priority, b.Priority) })
}

// Summary summarizes a run, such as "227 succeeded, 1 failed (db2)", and adds its reason.
func Summary(r *fleet.ExecutionView) string {
	hosts := HostSummary(r)
	if hosts != "" && r.Reason != "" {
		hosts += "; "
	}
	return hosts + r.Reason
}

// HostSummary is Summary without the reason.
func HostSummary(r *fleet.ExecutionView) string {
	n := r.Hosts
	var parts []string
	add := func(count int, outcome string, names []string) {
		list := Abbreviate(nodeset.Fold(names))
		if len(names) == count && count > 0 {
			outcome += " (" + list + ")"
		} else if len(names) > 0 {
			outcome += " (including " + list + ")"
		}
		if count > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", count, outcome))
		}
	}

	add(n.Succeeded, "succeeded", nil)
	add(n.Failed, "failed", r.Failed)
	add(n.Offline, "offline", r.Offline)
	add(n.Partial, "partly done", r.Partial)
	add(n.NotStarted, "not started", r.NotStarted)
	add(r.LeftOutCount, "left out", r.LeftOut)
	add(n.Running, "running or waiting", nil)
	return strings.Join(parts, ", ")
}

// StepName names a step after its task.
func StepName(s *fleet.StepView) string {
	if s.Canaries {
		return s.Task + " (canaries)"
	}
	if s.Round > 0 {
		return fmt.Sprintf("%s (round %d)", s.Task, s.Round)
	}
	return s.Task
}

// StepSummary is Summary for a step.
func StepSummary(s *fleet.StepView) string {
	return Summary(&fleet.ExecutionView{Hosts: s.Hosts, Reason: s.Reason})
}

// Running reports whether a window has an open run.
func Running(w *fleet.WindowView) bool { return w.Last != nil && !w.Last.Status.Final() }

// TargetText describes the hosts that a target selects.
func TargetText(t fleet.WindowTarget) string {
	var parts []string
	if len(t.InstanceIds) > 0 {
		parts = append(parts, cmp.Or(strings.Join(t.Nodes, ","), operator.Count(len(t.InstanceIds), "host")+" by ID"))
	}
	for _, l := range t.Labels {
		parts = append(parts, strings.TrimSuffix(l.Key+"="+strings.Join(l.Values, ","), "="))
	}
	for _, l := range t.Without {
		parts = append(parts, l.Key+"!="+cmp.Or(strings.Join(l.Values, ","), "*"))
	}

	text := cmp.Or(strings.Join(parts, " "), "all")
	if len(t.ExcludeIds) > 0 {
		text += " except " + cmp.Or(strings.Join(t.Exclude, ","), operator.Count(len(t.ExcludeIds), "host"))
	}
	return text
}

// TaskLimits describes a task's canaries and rate control.
func TaskLimits(t *fleet.WindowTask) string {
	var parts []string
	if t.CanaryHosts != nil {
		parts = append(parts, "canary "+TargetText(*t.CanaryHosts))
	} else if t.Canary > 0 {
		parts = append(parts, fmt.Sprint("canary ", t.Canary))
	}

	concurrency, maxErrors := t.MaxConcurrency, t.MaxErrors
	if t.Patch == fleet.PatchInstall {
		concurrency = cmp.Or(concurrency, "10%")
		maxErrors = cmp.Or(maxErrors, "0")
	}
	if concurrency != "" {
		parts = append(parts, concurrency+" at a time")
	}
	if maxErrors != "" {
		parts = append(parts, "max errors "+maxErrors)
	}
	return strings.Join(parts, ", ")
}

// TaskAction describes what a task does. oneLine formats a script that has only one line.
func TaskAction(t *fleet.WindowTask, oneLine func(script string) string) string {
	script := strings.TrimSpace(bashism.Typed(t.Script))

	var text string
	switch {
	case t.Patch == fleet.PatchScan:
		text = "scan for patches"
	case t.Patch != "" && slices.Contains(t.Parameters["RebootOption"], "NoReboot"):
		text = "install patches, never reboot"
	case t.Patch != "":
		text = "install patches, reboot if needed"
	case t.Runbook != "":
		text = runbookAction(t)
	case t.FollowDocuments:
		text = "document " + t.Document + ", not pinned"
	case t.Pinned[t.Document].Version > 0:
		name, _ := fleet.CutSelector(t.Document)
		text = fmt.Sprintf("document %s:%d", name, t.Pinned[t.Document].Version)
	case t.Document != "":
		text = "document " + t.Document
	case strings.Contains(script, "\n"):
		text = "script of " + operator.Count(strings.Count(script, "\n")+1, "line")
	default:
		text = oneLine(script)
	}

	if t.Baseline != "" {
		text += ", baseline " + t.Baseline
	}
	if t.Like != nil {
		text += ", like " + TargetText(*t.Like)
	}
	if t.Via != nil {
		text += ", via " + TargetText(*t.Via)
	}
	if name := strings.Join(t.Parameters["Snapshot"], ""); t.Patch != "" && name != "" {
		text += ", snapshot " + name
	}
	if t.Patch != "" && t.Parameters["Health"] != nil {
		text += ", health check"
	}
	if t.RunAs != "" {
		text += " (as " + t.RunAs + ")"
	}
	return text
}

func runbookAction(t *fleet.WindowTask) string {
	text := "runbook " + t.Runbook
	if pin, pinned := t.Pinned[t.Runbook]; pinned {
		name, _ := fleet.CutSelector(t.Runbook)
		text = fmt.Sprintf("runbook %s:%d", name, pin.Version)
	}
	if t.TargetParameter != "" {
		text += " for each host as " + t.TargetParameter
	}
	if t.FollowDocuments {
		text += ", not pinned"
	}
	return text
}

// RunsOnce reports whether a task starts a single run of a runbook, and so selects no hosts.
func RunsOnce(t *fleet.WindowTask) bool { return t.Runbook != "" && t.TargetParameter == "" }
