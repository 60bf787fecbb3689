package engine

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/definition"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/policy"
	"fleet/node/spec/window"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// This file holds the logic specific to patch tasks. Besides its targets, such a task can select two
// kinds of source hosts:
//   - Like selects reference hosts, whose package versions the targets install.
//   - Via selects peers, from which the targets fetch the packages.
//
// The patch document has parameters with the same names, but they hold the resolved values: package
// versions, and node IDs.
//
// Voters of different releases must compute identical records. So anything here that changes a
// record applies only once the fleet's feature level has reached entry.PatchLevel.

// maxPeers is the limit of the patch document's parameter Via.
const maxPeers = 8

// ErrPostponed wraps the errors of Input.Like that delay a task instead of failing it.
var ErrPostponed = errors.New("waiting for the reference hosts")

// needsLeaderRelease reports whether a step's hosts wait, at most until the cutoff, for the leader to
// release them. They do if the step installs patches or one of its hosts has an installation
// pending.
func (r *run) needsLeaderRelease(b *bound, hosts []*fleet.Node) bool {
	return r.Features() >= entry.PatchLevel && (b.installs || BeingPatched(r.View, hosts))
}

// BeingPatched reports whether any of hosts has an unfinished patch installation.
func BeingPatched(v state.View, hosts []*fleet.Node) bool {
	for _, c := range v.OpenCommands() {
		if !IsPatchInstall(v, c) {
			continue
		}
		for _, n := range hosts {
			i, targeted := state.TargetIndex(c, n.ID)
			if targeted && !v.Invocation(c.ID, i).State.Final() {
				return true
			}
		}
	}
	return false
}

// IsPatchInstall reports whether a command is an installation by a patch document, or by any step of an execution.
func IsPatchInstall(v state.View, c *fleet.Command) bool {
	if e := v.Execution(c.Execution); e != nil && e.Step(c.ID) != nil {
		return e.Step(c.ID).Installs
	}
	return isPatchDocument(v, c.DocumentName) && slices.Contains(Parameter(c, "Operation"), fleet.PatchInstall)
}

// isPatchDocument is like document.Patches, but counts only the documents that all voters know.
func isPatchDocument(v state.View, name string) bool {
	if v.Features() < entry.PatchDocumentsLevel {
		return name == definition.PatchDocument
	}
	return document.Patches(name)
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
	readable := r.permittedHostFilter(read)
	hosts := r.selectHosts([]fleet.WindowTarget{*t}, read)

	switch {
	case r.Features() < entry.PatchLevel:
		return nil, window.InField(field, entry.ErrPatchLevel)
	case r.e.Type == fleet.RolloutType: // a rollout's approvers would not see these hosts
		return nil, window.InField(field, fleet.Errorf(fleet.Invalid, "it requires a maintenance window"))
	case len(hosts) == 0:
		return nil, window.InField(field, errNoHosts)
	case slices.ContainsFunc(hosts, func(n *fleet.Node) bool { return !readable(n) }):
		return nil, window.InField(field, policy.Denied("operator %q may not read all of these hosts", r.owner.Name))
	}

	slices.SortStableFunc(hosts, func(a, b *fleet.Node) int { return nodeset.Compare(a.Name, b.Name) })
	return hosts, nil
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
			return nil, window.InField("Via", fleet.Errorf(fleet.Invalid, "%d peers are selected; the limit is %d", len(peers), maxPeers))
		}
		for _, n := range peers {
			resolved.Parameters["Via"] = append(resolved.Parameters["Via"], n.Name+"="+string(n.ID))
		}
	}

	if task.Like == nil {
		return &resolved, nil
	}
	references, err := r.sources("Like", task.Like)
	if err != nil {
		return nil, err
	}
	resolved.Parameters["Like"], err = r.likeVersions(task.Name, references)
	return &resolved, window.InField("Like", err)
}

// likeVersions returns the value of the Like parameter for the next step of a task.
func (r *run) likeVersions(task string, references []*fleet.Node) ([]string, error) {
	if r.in.Like == nil {
		return []string{"sample"}, nil // validating only
	}

	// The remaining hosts get the versions that the canaries tested.
	if canaries := r.lastStep(task); canaries != nil {
		if c := r.Command(canaries.Command); c != nil {
			return Parameter(c, "Like"), nil
		}
	}

	versions, err := r.in.Like(task, references)
	if errors.Is(err, ErrPostponed) {
		r.retry = err
	}
	return versions, err
}

// checkRunnable rejects a window task that is certain to fail when it runs.
func (r *run) checkRunnable(task *fleet.WindowTask, b *bound) error {
	hosts := r.untargetedHosts(task, b.need)
	if task.CanaryHosts != nil && len(hosts) > 0 {
		isCanary := matcher(r.View, task.CanaryHosts)
		if !slices.ContainsFunc(hosts, isCanary) {
			return errInvalidField("CanaryHosts", "none of the canaries is among the hosts of the task")
		}
	}

	if !document.Patches(b.req.DocumentName) {
		return nil
	}
	if err := checkPatchInputs(task, b.req.Parameters); err != nil {
		return err
	}

	if task.Like != nil && len(hosts) > 0 {
		others := slices.DeleteFunc(hosts, matcher(r.View, task.Like))
		if len(others) == 0 {
			return errInvalidField("Like", "all hosts of the task are reference hosts, so nothing would be installed")
		}
	}
	return nil
}

// checkPatchInputs checks the account and the parameters of a patch task. task.Parameters has those
// that the user wrote, and resolved has those of the resulting command.
func checkPatchInputs(task *fleet.WindowTask, resolved map[string][]string) error {
	only := strings.Join(resolved["InstallOverrideList"], "")

	// An entry of Like has four lines: its format version, platform, hosts and packages.
	lacksVersions := func(entry string) bool { return strings.Count(entry, "\n") < 3 }

	switch {
	case task.RunAs != "" && task.RunAs != "root":
		return errInvalidField("RunAs", "patching requires root")
	case slices.ContainsFunc(task.Parameters["Like"], lacksVersions):
		return errInvalidField("Parameters",
			"Like holds package versions here; to name reference hosts, give the task the key Like, or use --like")
	case len(resolved["Like"]) > 0 && only != "":
		return errInvalidField("Like", "it cannot be used with Only")
	case strings.Contains(only, "://"):
		return errInvalidField("Parameters", "InstallOverrideList takes names of patches, not a URL")
	}

	for _, peer := range task.Parameters["Via"] {
		id := peer[strings.IndexByte(peer, '=')+1:] // peer is ID or NAME=ID
		if _, err := fleet.ParseNodeID(id); err != nil {
			return errInvalidField("Parameters", "Via holds node IDs here; to name peers, give the task the key Via, or use --via")
		}
	}
	return nil
}

func errInvalidField(field, format string, args ...any) error {
	return window.InField(field, fleet.Errorf(fleet.Invalid, format, args...))
}

// noteIncompletePatching updates the last step of a patch installation with any work that its successful
// hosts left incomplete.
func (r *run) noteIncompletePatching(last *fleet.ExecutionStep) {
	stepsFollow := last.Canaries || last.More
	if r.Features() < entry.PatchLevel || !last.Installs || stepsFollow {
		return
	}
	gaps := r.patchGapsOf(last.Task)

	reasons := []string{last.Reason}
	passed := last.Status == fleet.ExecutionSuccess || last.Status == fleet.ExecutionIncomplete
	if passed && len(gaps.unmatched) > 0 {
		last.Status = fleet.ExecutionFailed
		reasons = append(reasons, "--only "+strings.Join(gaps.unmatched, ",")+fleet.ReasonUnmatched)
	}
	if n := gaps.incomplete; n > 0 {
		reasons = append(reasons, fmt.Sprintf("%d not fully patched (fixes are missing, or a reboot or restart is due)", n))
	}
	if n := gaps.risks; n > 0 {
		reasons = append(reasons, fmt.Sprintf("warning: %d patched while another cluster member was down", n))
	}
	joined := strings.TrimPrefix(strings.Join(reasons, "; "), "; ") // the first reason may be empty
	last.Reason = truncateReason(joined)
}

// patchGaps sums up the caveats of all steps of a patch installation.
type patchGaps struct {
	unmatched  []string // patterns that matched nothing on any successful host
	incomplete int      // successful hosts that are not fully patched
	risks      int      // hosts that were patched while another cluster member was down
}

func (r *run) patchGapsOf(task string) (gaps patchGaps) {
	firstHost := true
	for _, step := range r.e.Steps {
		if step.Task != task {
			continue
		}
		gaps.risks += len(r.Conditions(state.InvocationKey(state.PatchRiskPrefix, step.Command, "")))

		for _, row := range r.Invocations(step.Command) {
			if row.State != fleet.Success {
				continue
			}
			remark := r.remarkOf(row.Reason)
			if remark.Left != "" {
				gaps.incomplete++
			}

			// Keep the intersection of the hosts' lists.
			if firstHost {
				gaps.unmatched = slices.Clone(remark.Unmatched)
				firstHost = false
			}
			gaps.unmatched = slices.DeleteFunc(gaps.unmatched, func(pattern string) bool {
				return !slices.Contains(remark.Unmatched, pattern)
			})
		}
	}
	return gaps
}

func (r *run) remarkOf(reason string) fleet.PatchRemark {
	if r.Features() < entry.RemarkLevel {
		return fleet.ParseLevel6PatchRemark(reason)
	}
	return fleet.ParsePatchRemark(reason)
}

// mayInstallPatches reports whether an execution can have tasks that install patches.
func mayInstallPatches(e *state.Execution) bool {
	switch e.Type {
	case fleet.WindowType, fleet.RolloutType:
		return true
	case fleet.AssociationType:
		// An association's rollout can pass (be activated) without a command, as when it waits for its
		// schedule. It then was not meant to install anything.
		sentInstall := len(e.Steps) > 0 && e.Steps[0].Installs
		return sentInstall || !e.Activated
	}
	return false
}

// InstallTasks returns the tasks of a window run or rollout that install patches, and a
// function that lists a task's hosts that were not sent a command. The function uses the
// current labels.
func InstallTasks(v state.View, e *state.Execution) (tasks []fleet.WindowTask, unsent func(*fleet.WindowTask) []*fleet.Node) {
	if !mayInstallPatches(e) {
		return nil, nil
	}

	r := &run{View: v, e: e.Execution, in: Input{Stamp: e.Stamp}}
	r.load()
	tasks = slices.DeleteFunc(r.tasks(), func(t fleet.WindowTask) bool {
		last := r.lastStep(t.Name)
		declared := t.Patch == fleet.PatchInstall || r.isAssociationInstall()
		recorded := last != nil && last.Installs
		return !declared && !recorded
	})

	return tasks, func(t *fleet.WindowTask) []*fleet.Node {
		last := r.lastStep(t.Name)
		sentToAll := last != nil && last.Command != "" && !leavesHosts(last)
		if sentToAll {
			return nil
		}
		joinedAfterRun := func(n *fleet.Node) bool { return !e.Open() && n.Enrolled > e.Stamp }
		return slices.DeleteFunc(r.untargetedHosts(t, partialPermission(t)), joinedAfterRun)
	}
}

// PatchOutcome returns the outcome of a row of an installation, as in fleet.PatchRunHost.
func PatchOutcome(row *fleet.Invocation) string {
	switch outcomeOf(row) {
	case running:
		if !row.State.Holds() {
			return fleet.PatchWaiting
		}
		return fleet.PatchRunning
	case succeeded:
		if fleet.ParsePatchRemark(row.Reason).Left != "" {
			return fleet.PatchIncomplete
		}
		return fleet.PatchSuccess
	case notStarted:
		return fleet.PatchNotStarted
	case offline:
		return fleet.PatchOffline
	default:
		return fleet.PatchFailed
	}
}
