package engine

// A step of a runbook, or a task of a window, can start another runbook: once, or once for each host
// or value. The step only describes these child runs, in a fleet.Children. Each is an execution of its
// own, which the voters start in order (nextChild), within the step's rate control. A child's ID
// follows from its parent's ID, the step's index i and its own number n, so the parent keeps no list.
//
// A runbook that is itself started for many targets gets a wrapper run, marked by Run.Spreads, whose
// only step starts a child run for each target.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/policy"
	"fleet/node/spec/runbook"
	"fleet/node/spec/window"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// childRunbook resolves a runbook that the owner may read.
func (r *run) childRunbook(reference string) (name string, _ *fleet.DefinitionVersion, _ error) {
	name, selector := fleet.CutSelector(reference)
	if name != r.e.Name && !raftfsm.ReadsRunbook(r.View, r.owner, name) {
		return "", nil, policy.Denied("operator %q may not read runbook %s", r.owner.Name, name)
	}
	version, err := r.findVersion(fleet.RunbookType, name, selector)
	return name, version, err
}

// describeChildRuns describes the child runs to start: one per host if there are hosts, otherwise one
// per item of c.Each, otherwise a single run.
func (r *run) describeChildRuns(c *runbook.Child, hosts []*fleet.Node) (*fleet.Children, error) {
	name, version, err := r.childRunbook(c.Runbook)
	if err != nil {
		return nil, err
	}

	all := &fleet.Children{
		Runbook: name,
		Version: version.N,
		Source:  version.Index,
		Count:   max(1, len(hosts), len(c.Each)),
		Target:  c.TargetParameter,
	}
	if all.Count > runbook.MaxTargets {
		return nil, fleet.Errorf(fleet.TooLarge, "%d targets exceed the limit of %d", all.Count, runbook.MaxTargets)
	}
	all.Parameters, err = encodeRunValues(c.Parameters)
	if err != nil {
		return nil, err
	}

	slices.SortStableFunc(hosts, func(a, b *fleet.Node) int { return nodeset.Compare(a.Name, b.Name) })
	for _, n := range hosts {
		all.Hosts = append(all.Hosts, n.ID)
	}
	for _, each := range c.Each {
		values, err := encodeRunValues(each)
		if err != nil {
			return nil, err
		}
		all.Each = append(all.Each, values)
	}

	all.Parallel, all.MaxErrors, err = childRateLimits(c, all.Count)
	if err != nil {
		return nil, err
	}

	// Try the first run now, so that wrong parameters fail once and not for each target.
	const firstChild = 0
	unusedStep := len(r.e.Steps)
	trial := r.newChildRun(unusedStep, all, firstChild)
	return all, trial.broken
}

// childRateLimits returns how many of count child runs may run at once, and how many may fail.
func childRateLimits(c *runbook.Child, count int) (parallel, maxErrors int, _ error) {
	// Child runs have the same rate control as the targets of a command. A placeholder command with as
	// many targets converts limits such as "10%" to numbers.
	rate := &fleet.Command{
		Targets:        make([]fleet.NodeID, count),
		MaxConcurrency: cmp.Or(c.MaxConcurrency, "10"),
		MaxErrors:      cmp.Or(c.MaxErrors, "0"),
	}
	if err := fleet.CheckConcurrency(rate.MaxConcurrency); err != nil {
		return 0, 0, err
	}
	if err := fleet.CheckMaxErrors(rate.MaxErrors); err != nil {
		return 0, 0, err
	}

	parallel, maxErrors = rate.Limits()
	return min(parallel, runbook.MaxParallel), maxErrors, nil
}

// startChildren evaluates the runbook step s, and describes its child runs in step.
func (r *runbookRun) startChildren(step *fleet.ExecutionStep, s *runbook.Step) error {
	if r.e.Run.Depth >= runbook.MaxNesting {
		return errFinal{fleet.Errorf(fleet.TooLarge, "runbooks can start each other at most %d levels deep", runbook.MaxNesting)}
	}

	c, err := s.Child(r.scope)
	if err != nil {
		return err
	}
	target, err := r.targetOf(s, r.scope)
	if err != nil {
		return err
	}

	var hosts []*fleet.Node
	if target != nil {
		targets := []fleet.WindowTarget{*target}
		r.noteLeftOut(targets, anyCommand)
		hosts = r.selectHosts(targets, anyCommand)
		if err := r.checkApprovedHosts(s.Name, targets); err != nil {
			return err
		}
		if err := r.checkSelected(target, hosts); err != nil {
			return err
		}
	}

	all, err := r.describeChildRuns(c, hosts)
	if err != nil {
		return err
	}
	step.Children = all
	return nil
}

// taskChildren describes the runs of a window's task.
func (r *taskRun) taskChildren(task *fleet.WindowTask, hosts []*fleet.Node, pseudo map[string]string) (*fleet.Children, error) {
	if r.e.Type == fleet.RolloutType { // a rollout's approvers would not see the runbook's steps
		return nil, fleet.Errorf(fleet.Invalid, "a rollout cannot start a runbook")
	}
	if r.association != nil {
		pseudo = nil // only windows have pseudo parameters
	}

	c := &runbook.Child{
		Runbook:         task.Runbook,
		Parameters:      runbook.Given(commandbuild.WithPseudoParameters(task.Parameters, pseudo), fleet.FromPerson),
		TargetParameter: task.TargetParameter,
		MaxConcurrency:  task.MaxConcurrency,
		MaxErrors:       task.MaxErrors,
	}

	// Unless the task follows new versions, it must run the one that was pinned when it was stored.
	if !task.FollowDocuments {
		name, _ := fleet.CutSelector(task.Runbook)
		pin := task.Pinned[task.Runbook]
		c.Runbook = fmt.Sprintf("%s:%d", name, pin.Version)
		_, version, err := r.childRunbook(c.Runbook)
		if err != nil {
			return nil, window.InField("Runbook", err)
		}
		if !isPinned(fleet.RunbookType, version, pin, r.SourceOf(&r.e)) {
			unpinned := fleet.Errorf(fleet.Conflict, "this content of runbook %s is not pinned", name)
			return nil, window.InField("Runbook", unpinned.WithHint("put the window again"))
		}
	}

	all, err := r.describeChildRuns(c, hosts)
	return all, window.InField("Runbook", err)
}

// checkRunbookTask reports why a task could not start its runbook, by trying it with a made-up host.
func (r *taskRun) checkRunbookTask(task *fleet.WindowTask) error {
	var sample []*fleet.Node
	if task.TargetParameter != "" {
		sample = []*fleet.Node{{ID: fleet.NodeIDOf(fleet.PublicKey{})}}
	}
	_, err := r.taskChildren(task, sample, commandbuild.SamplePseudoParameters(task.Name))
	return err
}

// newChildRun returns the derivation of run n of step i, with its inputs. If the inputs are invalid,
// the error is in the broken field.
func (r *run) newChildRun(i int, all *fleet.Children, n int) *anyRun {
	c := newAnyRun(&run{View: r.View, in: r.in, owner: r.owner})
	c.e = fleet.Execution{
		ID:      fleet.ChildID(r.e.ID, i, n),
		Type:    fleet.RunbookType,
		Name:    all.Runbook,
		Version: all.Version,
		Source:  all.Source,
		Owner:   r.e.Owner,
		Due:     r.in.Time,
		Run: &fleet.Run{
			Requester: raftfsm.Requester(r.View, &r.e),
			Delegated: !r.e.Personal(),
			Parent:    r.e.ID,
			Step:      i,
			Child:     n,
			Depth:     1,
		},
	}

	// Until a requested role is approved, stored parameters are read with the requester's own permissions.
	if r.e.Approved == nil {
		c.unapproved = r.unapproved
	}
	if parent := r.e.Run; parent != nil {
		c.e.Run.Event = parent.Event
		c.e.Run.Depth = parent.Depth + 1
		if parent.Spreads {
			c.e.Run.Depth = parent.Depth // a wrapper run is not a level of nesting
		}
	}

	// A trial run, as in describeChildRuns, is for a step that does not exist.
	if r.e.Approved != nil && i < len(r.e.Steps) {
		c.e.Approved = inheritedApproval(r.e.Approved, r.e.Steps[i].Task)
	}

	given, target := childInputs(all, n)
	c.e.Run.Target = target
	c.broken = c.setInputs(given)
	return c
}

// inheritedApproval returns the part of a parent's approval that applies to the child runs of one
// of its steps. The parent's subject names their steps "PARENT-STEP/STEP".
func inheritedApproval(parent *fleet.Approved, parentStep string) *fleet.Approved {
	approved := &fleet.Approved{Index: parent.Index, Uses: parent.Uses}
	for _, hosts := range parent.Hosts {
		if step, ok := strings.CutPrefix(hosts.Step, parentStep+"/"); ok {
			approved.Hosts = append(approved.Hosts, fleet.ApprovedHosts{Step: step, Digest: hosts.Digest})
		}
	}
	return approved
}

// childInputs returns the parameters of child run n, and the host or values that distinguish it
// from its siblings.
func childInputs(all *fleet.Children, n int) (given map[string]runbook.Value, target string) {
	given = map[string]runbook.Value{}
	for _, v := range all.Parameters {
		given[v.Name] = runbook.Load(v)
	}

	switch {
	case n < len(all.Hosts):
		target = string(all.Hosts[n])
		given[all.Target] = runbook.Value{Data: target}
	case n < len(all.Each):
		var texts []string
		for _, v := range all.Each[n] {
			given[v.Name] = runbook.Load(v)
			texts = append(texts, given[v.Name].Texts()...)
		}
		target = truncateReason(strings.Join(texts, ","))
	}
	return given, target
}

// wantsChildren reports whether step i has further runs to start.
func (r *run) wantsChildren(i int, counts fleet.HostCounts) bool {
	step := &r.e.Steps[i]
	if counts.NotStarted <= 0 || counts.Failed > step.Children.MaxErrors {
		return false
	}

	aborted := step.Cancelled || r.e.Halted || r.broken != nil
	pastCutoff := r.in.Time >= r.e.StartBy
	if aborted || pastCutoff {
		return false
	}

	// Only a cleanup step continues after a stop, or after the run's operator has expired or logged out.
	if r.survivesStop(step) {
		return true
	}
	return stopReason(r.View, &r.e) == "" && !r.outlivedStarter()
}

// nextChild returns the derivation of a child run that is due, or nil.
func (r *run) nextChild(row *state.Execution) *anyRun {
	if row == nil || !row.Open() {
		return nil
	}
	if row.Sequence == 0 || !r.Endorsed(row) {
		return nil // the current voters have not signed the parent's record
	}
	r.e = row.Execution
	r.owner, r.broken = r.ExecutionOwner(&r.e, r.in.Stamp)

	for i := range r.e.Steps {
		all := r.e.Steps[i].Children
		if all == nil || r.e.Steps[i].Status.Final() {
			continue
		}
		counts, _ := CountChildren(r.View, &r.e, i)
		if !r.wantsChildren(i, counts) || counts.Running >= all.Parallel {
			continue
		}

		// Once half of the fleet's limit on open runs is used, a step runs one child at a time. It
		// always gets that one, because parents end only after their children and would deadlock.
		if counts.Running > 0 && len(r.OpenExecutions()) >= entry.MaxOpen/2 {
			continue
		}

		started := all.Count - counts.NotStarted
		child := r.newChildRun(i, all, started)
		child.beginRun(child.broken)
		return child
	}
	return nil
}
