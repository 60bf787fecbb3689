package engine

import (
	"errors"
	"maps"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/policy"
	"fleet/node/spec/window"
	"fleet/raftfsm/state"
)

// This file holds the logic specific to patch tasks. Besides its targets, such a task can select two
// kinds of source hosts:
//   - Like selects reference hosts, whose package versions the targets install.
//   - Via selects peers, from which the targets fetch the packages.
//
// The patch document has parameters with the same names, but they hold the resolved values: package
// versions, and node IDs.

// maxPeers is the limit of the patch document's parameter Via.
const maxPeers = 8

// ErrPostponed wraps the errors of Input.Like that delay a task instead of failing it.
var ErrPostponed = errors.New("waiting for the reference hosts")

// needsLeaderRelease reports whether a step's hosts wait, at most until the cutoff, for the leader to
// release them. They do if the step installs patches or one of its hosts has an installation
// pending.
func (r *taskRun) needsLeaderRelease(b *bound, hosts []*fleet.Node) bool {
	return b.installs || BeingPatched(r.View, hosts)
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
	return document.Patches(c.DocumentName) && slices.Contains(Parameter(c, "Operation"), fleet.PatchInstall)
}

// Parameter returns the values of one parameter of a command.
func Parameter(c *fleet.Command, name string) []string {
	var values wire.StringMap
	if wire.Unmarshal(c.Parameters, &values) != nil {
		return nil
	}
	return values[name]
}

// sourceHosts returns the hosts that a task's Like or Via field selects, sorted by name.
func (r *run) sourceHosts(field string, t *fleet.WindowTarget) ([]*fleet.Node, error) {
	read := policy.Request{Operation: policy.ReadHosts}
	readable := r.permittedHostFilter(read)
	hosts := r.selectHosts([]fleet.WindowTarget{*t}, read)

	switch {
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
		peers, err := r.sourceHosts("Via", task.Via)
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
	references, err := r.sourceHosts("Like", task.Like)
	if err != nil {
		return nil, err
	}
	resolved.Parameters["Like"], err = r.likeVersions(task.Name, references)
	return &resolved, window.InField("Like", err)
}

// likeVersions returns the value of the Like parameter for the next step of a task.
func (r *run) likeVersions(task string, references []*fleet.Node) ([]string, error) {
	if r.in.Like == nil {
		return []string{"sample"}, nil // the task is only being validated, so any value will do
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
func (r *taskRun) checkRunnable(task *fleet.WindowTask, b *bound) error {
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
	only := strings.Join(resolved["InstallOverrideList"], "") // SSM's name for Only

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
