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
	groups := []hostOutcome{
		{outcome: "succeeded", count: r.Hosts.Succeeded},
		{outcome: "failed", count: r.Hosts.Failed, names: r.Failed},
		{outcome: "offline", count: r.Hosts.Offline, names: r.Offline},
		{outcome: "partly done", count: r.Hosts.Partial, names: r.Partial},
		{outcome: "not started", count: r.Hosts.NotStarted, names: r.NotStarted},
		{outcome: "left out", count: r.LeftOutCount, names: r.LeftOut},
		{outcome: "running or waiting", count: r.Hosts.Running},
	}

	var parts []string
	for _, group := range groups {
		if group.count > 0 {
			parts = append(parts, group.text())
		}
	}
	return strings.Join(parts, ", ")
}

// A hostOutcome describes the hosts of a run that have the same outcome.
type hostOutcome struct {
	outcome string
	count   int
	names   []string // of all, some or none of those hosts
}

// text returns a phrase such as "1 failed (db2)" or "90 offline (including web[1-20])".
func (o hostOutcome) text() string {
	counted := fmt.Sprintf("%d %s", o.count, o.outcome)
	if len(o.names) == 0 {
		return counted
	}

	list := Abbreviate(nodeset.Fold(o.names))
	if len(o.names) == o.count {
		return counted + " (" + list + ")"
	}
	return counted + " (including " + list + ")"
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

// TargetText describes the hosts that a target selects, such as "role=web env!=test except web3".
// It shows node sets as the user wrote them. If the target has only host IDs, it counts those.
func TargetText(t fleet.WindowTarget) string {
	var parts []string
	if len(t.InstanceIds) > 0 {
		nodeSets := strings.Join(t.Nodes, ",")
		count := operator.Count(len(t.InstanceIds), "host")
		parts = append(parts, cmp.Or(nodeSets, count+" by ID"))
	}
	for _, l := range t.Labels {
		label := l.Key + "=" + strings.Join(l.Values, ",")
		parts = append(parts, strings.TrimSuffix(label, "=")) // a filter without values is only its key
	}
	for _, l := range t.Without {
		values := cmp.Or(strings.Join(l.Values, ","), "*")
		parts = append(parts, l.Key+"!="+values)
	}

	text := cmp.Or(strings.Join(parts, " "), "all")
	if len(t.ExcludeIds) > 0 {
		nodeSets := strings.Join(t.Exclude, ",")
		count := operator.Count(len(t.ExcludeIds), "host")
		text += " except " + cmp.Or(nodeSets, count)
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
		// Show the defaults that the voters apply to an installation.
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
	return actionText(t, oneLine) + optionsText(t)
}

// actionText names the patch operation, runbook, document or script of a task. A document or
// runbook is "pinned" if the task keeps using the version that was current when it was stored.
func actionText(t *fleet.WindowTask, oneLine func(script string) string) string {
	switch {
	case t.Patch == fleet.PatchScan:
		return "scan for patches"
	case t.Patch != "" && slices.Contains(t.Parameters["RebootOption"], "NoReboot"):
		return "install patches, never reboot"
	case t.Patch != "":
		return "install patches, reboot if needed"
	case t.Runbook != "":
		return runbookAction(t)
	case t.FollowDocuments:
		return "document " + t.Document + ", not pinned"
	case t.Pinned[t.Document].Version > 0:
		name, _ := fleet.CutSelector(t.Document)
		return fmt.Sprintf("document %s:%d", name, t.Pinned[t.Document].Version)
	case t.Document != "":
		return "document " + t.Document
	}

	script := strings.TrimSpace(bashism.Typed(t.Script))
	if lines := strings.Count(script, "\n") + 1; lines > 1 {
		return "script of " + operator.Count(lines, "line")
	}
	return oneLine(script)
}

// optionsText returns what follows a task's action, such as ", baseline prod, health check".
func optionsText(t *fleet.WindowTask) string {
	var text string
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
