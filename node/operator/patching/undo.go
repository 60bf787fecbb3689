package patching

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/spec/patchspec"
	"fleet/node/ssm"
)

// Undo reverts the package changes of a run. It also puts the reverted versions "on hold", so that
// the next installation does not bring them back, until Set.Release ends the hold.
//
// Hosts do all of this through the patch document, with its parameters Undo, Hold and Release.
// Call NewUndo and Plan, then install on Changed with Options, and call HoldOthers.
type Undo struct {
	Run fleet.PatchRun
	// Changed holds the hosts on which the run started. Plan keeps only those on which it changed
	// something.
	Changed *Set
	// Others are the remaining hosts, on which the reverted versions are only put on hold.
	Others []fleet.NodeView
	// Inherited holds the original run's parameters that serve as defaults for the undo.
	Inherited map[string][]string
}

// NewUndo finds a run. nodes are the hosts to work on; nil is all hosts of the run.
func NewUndo(ctx context.Context, api *client.Client, id string, nodes []fleet.NodeView, now time.Time) (*Undo, error) {
	runs, err := Runs(ctx, api, fleet.DescribePatchRunsRequest{RunId: id})
	if err != nil {
		return nil, err
	}
	u := &Undo{Run: runs[0], Inherited: map[string][]string{}}
	if err := u.checkUndoable(); err != nil {
		return nil, err
	}

	commands := map[fleet.NodeID]fleet.CommandID{} // for the hosts on which the run started
	inRun := map[fleet.NodeID]bool{}
	for _, h := range u.Run.Hosts {
		inRun[h.InstanceId] = true
		if h.Outcome != fleet.PatchNotStarted && h.Outcome != fleet.PatchOffline {
			commands[h.InstanceId] = h.CommandId
		}
	}
	if nodes == nil {
		if nodes, err = targets.Describe(ctx, api, fleet.DescribeNodesRequest{Brief: true}); err != nil {
			return nil, err
		}
		nodes = slices.DeleteFunc(nodes, func(n fleet.NodeView) bool { return !inRun[n.InstanceId] })
	}

	var changed []fleet.NodeView
	used := map[fleet.CommandID]bool{}
	for _, n := range nodes {
		if command := commands[n.InstanceId]; command != "" {
			changed = append(changed, n)
			used[command] = true
		} else {
			u.Others = append(u.Others, n)
		}
	}
	if len(changed) == 0 {
		return nil, fleet.Errorf(fleet.NotFound, "run %.8s did not start on any of these hosts", u.Run.RunId).
			WithHint("see its hosts with: fleet patch report %.8s", u.Run.RunId)
	}

	u.Changed = NewSet(changed, now)
	return u, u.inherit(ctx, api, slices.Collect(maps.Keys(used)))
}

func (u *Undo) checkUndoable() error {
	switch {
	case u.Run.Undo:
		return fleet.Errorf(fleet.Invalid, "run %.8s is itself an undo", u.Run.RunId).
			WithHint("to install those versions again, use fleet patch release and fleet patch install")
	case len(u.Run.Commands) == 0:
		return fleet.Errorf(fleet.NotFound, "run %.8s has no commands that you can read: %s", u.Run.RunId, u.Run.Reason)
	}
	return nil
}

// CheckStopped fails if hosts are still waiting in the run.
func (u *Undo) CheckStopped() error {
	waiting := slices.IndexFunc(u.Run.Hosts, func(h fleet.PatchRunHost) bool { return h.Outcome == fleet.PatchWaiting && h.CommandId != "" })
	if waiting < 0 {
		return nil
	}

	// A run that a client drives has the ID of its first command. Any other is a window's run.
	stop := "fleet window stop " + u.Run.RunId
	if u.Run.RunId == string(u.Run.Commands[0]) {
		stop = "fleet command cancel " + string(u.Run.Hosts[waiting].CommandId)
	}
	return fleet.Errorf(fleet.Conflict, "run %.8s would go on to patch more hosts", u.Run.RunId).WithHint("stop it first: %s", stop)
}

// inherit copies the original run's hooks, health check, peers, reboot option and timeout to
// u.Inherited, so that the undo has the same safeguards.
func (u *Undo) inherit(ctx context.Context, api *client.Client, commands []fleet.CommandID) error {
	var tasks []*ssm.Command
	for _, id := range commands {
		c, err := run.Get(ctx, api, id)
		if err != nil {
			return err
		}
		tasks = append(tasks, c)
	}
	return u.inheritFrom(tasks)
}

// inheritFrom fills u.Inherited from the commands of the run's tasks. The undo has one set of
// parameters for all hosts, so it fails if the patch tasks differ in a safeguard.
func (u *Undo) inheritFrom(tasks []*ssm.Command) error {
	hasInherited := false
	for _, c := range tasks {
		if c.DocumentName != patchspec.Document && c.DocumentName != document.PatchAssociation {
			u.Changed.Notes = append(u.Changed.Notes, "the other steps of "+c.DocumentName+" do not run; drain the hosts with --before and --after")
		}
		if !document.Patches(c.DocumentName) {
			continue
		}

		for _, name := range []string{"Before", "After", "Health", "Via", "Snapshot", "RebootOption", "executionTimeout"} {
			if hasInherited && !slices.Equal(u.Inherited[name], c.Parameters[name]) {
				return fleet.Errorf(fleet.Conflict, "the tasks of run %.8s differ in %s", u.Run.RunId, name).
					WithHint("undo the hosts of one task at a time")
			}
			if len(c.Parameters[name]) > 0 {
				u.Inherited[name] = c.Parameters[name]
			}
		}
		hasInherited = true
	}
	return nil
}

// Options returns the options of the undo's installation. o.Only limits it to some packages.
func (u *Undo) Options(o Options) Options {
	o.extra = maps.Clone(u.Inherited)
	u.inheritSource(&o)
	o.extra["Undo"] = operator.Map(u.Run.Commands, func(id fleet.CommandID) string { return string(id) })
	return o
}

// inheritSource uses the run's peers or snapshot, unless o names others.
func (u *Undo) inheritSource(o *Options) {
	overridden := len(o.Via) > 0 || o.Snapshot != ""
	for _, name := range []string{"Via", "Snapshot"} {
		delete(o.extra, name)
		if u.Inherited[name] != nil && !overridden {
			o.extra[name] = u.Inherited[name]
		}
	}
}

// Values of the argument preview of Set.Scan.
const (
	previewOnly = true
	storeStatus = false
)

// ignoreStart is the argument started of Set.Scan for a caller that shows no progress.
func ignoreStart(int) {}

// Plan asks the hosts what they would do. Their reports are in the returned set. It moves the
// hosts that have nothing to revert from u.Changed to u.Others.
func (u *Undo) Plan(ctx context.Context, api *client.Client, o Options) (*Set, error) {
	planned := u.Changed
	if err := planned.Scan(ctx, api, u.Options(o), previewOnly, ignoreStart); err != nil {
		return planned, err
	}

	var changed []fleet.NodeView
	for _, n := range planned.nodes {
		report := planned.Hosts[n.InstanceId].Report
		if report == nil || report.Plan == nil {
			continue // the host made no plan, so it is in neither group
		}

		// Held lists the versions that the undo would revert and put on hold.
		if len(report.Held) > 0 {
			changed = append(changed, n)
		} else {
			u.Others = append(u.Others, n)
		}
	}
	u.Changed = NewSet(changed, planned.Now)
	return planned, nil
}

// AlreadyFailed counts the hosts of u.Changed on which the run itself failed. An undo that cannot
// repair such a host fails too, which is no sign that it would harm the others.
func (u *Undo) AlreadyFailed() (count int) {
	for _, h := range u.Run.Hosts {
		if h.Outcome == fleet.PatchFailed && u.Changed.Hosts[h.InstanceId] != nil {
			count++
		}
	}
	return count
}

// HoldOthers keeps the other hosts from installing the versions of a plan.
func (u *Undo) HoldOthers(ctx context.Context, api *client.Client, o Options, planned *Set) (*Set, error) {
	var versions []string
	for _, h := range planned.Hosts {
		if h.Report != nil {
			versions = append(versions, h.Report.Held...)
		}
	}
	slices.Sort(versions)

	o.extra = map[string][]string{"Hold": slices.Compact(versions)}
	o.Only = "" // the plan has already applied it
	u.inheritSource(&o)
	others := NewSet(u.Others, planned.Now)
	return others, others.Scan(ctx, api, o, storeStatus, ignoreStart)
}

// Release ends the holds on the packages that match o.Only, or on all, and scans the hosts.
func (set *Set) Release(ctx context.Context, api *client.Client, o Options) error {
	o.extra = map[string][]string{"Release": {cmp.Or(o.Only, "*")}}
	o.Only = ""
	return set.Scan(ctx, api, o, storeStatus, ignoreStart)
}
