package derive

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/definition"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/policy"
	"fleet/node/spec/window"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// This file holds the logic specific to patch tasks. Anything here that changes a derivation
// requires entry.PatchLevel.

// maxPeers is the limit of the patch document's parameter Via.
const maxPeers = 8

// ErrPostponed wraps the errors of Input.Like that delay a task instead of failing it.
var ErrPostponed = errors.New("waiting for the reference hosts")

// takesTurns reports whether a step's hosts wait, at most until the cutoff, for the leader to
// release them. They do if the step installs patches or one of its hosts has an installation
// pending.
func (r *run) takesTurns(b *bound, hosts []*fleet.Node) bool {
	return r.Features() >= entry.PatchLevel && (b.installs || BeingPatched(r.View, hosts))
}

// BeingPatched reports whether any of hosts has an unfinished patch installation.
func BeingPatched(v state.View, hosts []*fleet.Node) bool {
	return slices.ContainsFunc(v.OpenCommands(), func(c *fleet.Command) bool {
		return Installs(v, c) && slices.ContainsFunc(hosts, func(n *fleet.Node) bool {
			i, targeted := state.TargetIndex(c, n.ID)
			return targeted && !v.Invocation(c.ID, i).State.Final()
		})
	})
}

// Installs reports whether a command is an installation by the patch document, or by any step of an execution.
func Installs(v state.View, c *fleet.Command) bool {
	if e := v.Execution(c.Execution); e != nil && e.Step(c.ID) != nil {
		return e.Step(c.ID).Installs
	}
	return c.DocumentName == definition.PatchDocument && slices.Contains(Parameter(c, "Operation"), fleet.PatchInstall)
}

// Parameter returns the values of one parameter of a command.
func Parameter(c *fleet.Command, name string) []string {
	var values wire.StringMap
	if wire.Unmarshal(c.Parameters, &values) != nil {
		return nil
	}
	return values[name]
}

// sources returns the hosts that a task's Like or Via field selects, sorted by name.
func (r *run) sources(field string, t *fleet.WindowTarget) ([]*fleet.Node, error) {
	read := policy.Request{Operation: policy.ReadHosts}
	readable := r.permitted(read)
	switch hosts := r.selected([]fleet.WindowTarget{*t}, read); {
	case r.Features() < entry.PatchLevel:
		return nil, window.In(field, entry.ErrPatchLevel)
	case r.e.Type == fleet.RolloutType: // a rollout's approvers would not see these hosts
		return nil, window.In(field, fleet.Errorf(fleet.Invalid, "it requires a maintenance window"))
	case len(hosts) == 0:
		return nil, window.In(field, errNoHosts)
	case slices.ContainsFunc(hosts, func(n *fleet.Node) bool { return !readable(n) }):
		return nil, window.In(field, policy.Denied("operator %q may not read all of these hosts", r.owner.Name))
	default:
		slices.SortStableFunc(hosts, func(a, b *fleet.Node) int { return nodeset.Compare(a.Name, b.Name) })
		return hosts, nil
	}
}

// withSources returns a copy of task with its Like and Via fields resolved into document parameters.
func (r *run) withSources(task *fleet.WindowTask) (*fleet.WindowTask, error) {
	resolved := *task
	resolved.Parameters = map[string][]string{}
	maps.Copy(resolved.Parameters, task.Parameters)
	if task.Via != nil {
		peers, err := r.sources("Via", task.Via)
		if err != nil {
			return nil, err
		}
		if len(peers) > maxPeers {
			return nil, window.In("Via", fleet.Errorf(fleet.Invalid, "%d peers are selected; the limit is %d", len(peers), maxPeers))
		}
		for _, n := range peers {
			resolved.Parameters["Via"] = append(resolved.Parameters["Via"], n.Name+"="+string(n.ID))
		}
	}
	if task.Like == nil {
		return &resolved, nil
	}
	references, err := r.sources("Like", task.Like)
	switch canaries := r.lastStep(task.Name); {
	case err != nil:
		return nil, err
	case r.in.Like == nil: // validating only
		resolved.Parameters["Like"] = []string{"sample"}
	case canaries != nil && r.Command(canaries.Command) != nil: // the remaining hosts get the versions that the canaries tested
		resolved.Parameters["Like"] = Parameter(r.Command(canaries.Command), "Like")
	default:
		if resolved.Parameters["Like"], err = r.in.Like(task.Name, references); errors.Is(err, ErrPostponed) {
			r.retry = err
		}
	}
	return &resolved, window.In("Like", err)
}

// checkRunnable rejects a window task that is certain to fail when it runs.
func (r *run) checkRunnable(task *fleet.WindowTask, b *bound) error {
	invalid := func(field, format string, args ...any) error {
		return window.In(field, fleet.Errorf(fleet.Invalid, format, args...))
	}
	hosts, values := r.remaining(task, b.need), b.req.Parameters
	only := strings.Join(values["InstallOverrideList"], "")
	switch {
	case task.CanaryHosts != nil && len(hosts) > 0 && !slices.ContainsFunc(hosts, matcher(r.View, task.CanaryHosts)):
		return invalid("CanaryHosts", "none of the canaries is among the hosts of the task")
	case b.req.DocumentName != definition.PatchDocument:
		return nil
	case task.RunAs != "" && task.RunAs != "root":
		return invalid("RunAs", "patching requires root")
	case slices.ContainsFunc(task.Parameters["Like"], func(entry string) bool { return strings.Count(entry, "\n") < 3 }):
		return invalid("Parameters", "Like holds package versions here; to name reference hosts, give the task the key Like, or use --like")
	case len(values["Like"]) > 0 && only != "":
		return invalid("Like", "it cannot be used with Only")
	case strings.Contains(only, "://"):
		return invalid("Parameters", "InstallOverrideList takes names of patches, not a URL")
	}
	for _, peer := range task.Parameters["Via"] {
		if _, err := fleet.ParseNodeID(peer[strings.IndexByte(peer, '=')+1:]); err != nil {
			return invalid("Parameters", "Via holds node IDs here; to name peers, give the task the key Via, or use --via")
		}
	}
	if task.Like != nil && len(hosts) > 0 && len(slices.DeleteFunc(hosts, matcher(r.View, task.Like))) == 0 {
		return invalid("Like", "all hosts of the task are reference hosts, so nothing would be installed")
	}
	return nil
}

// qualify updates the last step of a patch installation with any work that its successful
// hosts left incomplete.
func (r *run) qualify(last *fleet.ExecutionStep) {
	if r.Features() < entry.PatchLevel || !last.Installs || last.Canaries || last.More {
		return
	}
	succeeded, incomplete, risks := 0, 0, 0
	var unmatched []string // patterns that matched nothing on any host
	for _, step := range r.e.Steps {
		if step.Task != last.Task {
			continue
		}
		risks += len(r.Conditions(state.InvocationKey(state.PatchRiskPrefix, step.Command, "")))
		for _, row := range r.Invocations(step.Command) {
			if row.State != fleet.Success {
				continue
			}
			remark := r.remarkOf(row.Reason)
			if succeeded++; succeeded == 1 {
				unmatched = slices.Clone(remark.Unmatched)
			}
			unmatched = slices.DeleteFunc(unmatched, func(pattern string) bool { return !slices.Contains(remark.Unmatched, pattern) })
			if remark.Left != "" {
				incomplete++
			}
		}
	}
	reasons := []string{last.Reason}
	if len(unmatched) > 0 && (last.Status == fleet.ExecutionSuccess || last.Status == fleet.ExecutionIncomplete) {
		last.Status, reasons = fleet.ExecutionFailed, append(reasons, "--only "+strings.Join(unmatched, ",")+fleet.ReasonUnmatched)
	}
	if incomplete > 0 {
		reasons = append(reasons, fmt.Sprintf("%d not fully patched (fixes are missing, or a reboot or restart is due)", incomplete))
	}
	if risks > 0 {
		reasons = append(reasons, fmt.Sprintf("warning: %d patched while another cluster member was down", risks))
	}
	last.Reason = short(strings.TrimPrefix(strings.Join(reasons, "; "), "; "))
}

func (r *run) remarkOf(reason string) fleet.PatchRemark {
	if r.Features() < entry.RemarkLevel {
		return fleet.ParseLevel6PatchRemark(reason)
	}
	return fleet.ParsePatchRemark(reason)
}

// InstallTasks returns the tasks of a window run or rollout that install patches, and a
// function that lists a task's hosts that were not sent a command. The function uses the
// current labels.
func InstallTasks(v state.View, e *state.Execution) (tasks []fleet.WindowTask, unsent func(*fleet.WindowTask) []*fleet.Node) {
	// An association's rollout can pass without a command, as when it waits for its schedule.
	mayInstall := e.Type == fleet.AssociationType && (!e.Activated || len(e.Steps) > 0 && e.Steps[0].Installs)
	if e.Type != fleet.WindowType && e.Type != fleet.RolloutType && !mayInstall {
		return nil, nil
	}
	r := &run{View: v, e: e.Execution, in: Input{Stamp: e.Stamp}}
	r.load()
	tasks = slices.DeleteFunc(r.tasks(), func(t fleet.WindowTask) bool {
		last := r.lastStep(t.Name)
		return t.Patch != fleet.PatchInstall && !r.installs() && (last == nil || !last.Installs)
	})
	return tasks, func(t *fleet.WindowTask) []*fleet.Node {
		if last := r.lastStep(t.Name); last != nil && !last.Canaries && !last.More && last.Command != "" && last.Withheld == 0 {
			return nil
		}
		return slices.DeleteFunc(r.remaining(t, partialPermission(t)), func(n *fleet.Node) bool { return !e.Open() && n.Enrolled > e.Stamp })
	}
}

// PatchOutcome returns the outcome of a row of an installation, as in fleet.PatchRunHost.
func PatchOutcome(row *fleet.Invocation) string {
	switch o := outcomeOf(row); {
	case o == running && !row.State.Holds():
		return fleet.PatchWaiting
	case o == succeeded && fleet.ParsePatchRemark(row.Reason).Left != "":
		return fleet.PatchIncomplete
	default:
		return map[outcome]string{
			succeeded: fleet.PatchSuccess, notStarted: fleet.PatchNotStarted, offline: fleet.PatchOffline, running: fleet.PatchRunning, failed: fleet.PatchFailed,
		}[o]
	}
}
