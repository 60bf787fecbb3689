package engine

// An association is a document that hosts apply on a schedule. Its active revision is the one that
// last passed a rollout, the trial run of a change. This file binds that revision: it resolves the
// document and its parameters (together, the job) with the permissions of the association's owner. It
// also decides which hosts the revision applies to. A stamp is the time of a log entry.

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/lib/hosttemplate"
	"fleet/node/spec/association"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/policy"
	"fleet/raftfsm/state"
)

// Active is the revision of an association that hosts currently apply.
type Active struct {
	association.Assignment

	Association *fleet.Association
	Owner       fleet.OperatorName
	Err         error // reported to hosts as Problem

	bound      *bound                 // the resolved document and parameters; nil if Err is set, and for a runbook
	groups     []hosttemplate.Group   // the hosts that its templates list
	freezes    association.Freezes    // the periods in which hosts skip its scheduled runs
	listsHosts bool                   // its templates list hosts, or failed in the attempt
	permitted  func(*fleet.Node) bool // nil if the owner has no permission on any host
	job        []byte                 // nil if it depends on the host
	votersOnly bool                   // hosts must not start a run themselves

	// Relabeled is set if hosts must keep their earlier labels; see state.View.Relabeled.
	Relabeled bool
	successor []fleet.WindowTarget // the targets of the newest version, if Relabeled is set

	// Despite votersOnly, the hosts that this rollout missed may start their first run. It can be nil.
	catchUpWith *state.Execution

	enrolledAfter int64 // if it is not 0, only the hosts that enrolled after this stamp are selected
}

// restrictToVoters decides whether hosts must leave the start of a's runs to the voters. That depends
// on the kind of association, but an interrupted or stopped rollout can also hold all hosts back.
func (a *Active) restrictToVoters(v state.View, rollouts state.Rollouts) {
	if holdsHosts(v, rollouts) {
		a.votersOnly = true
		return
	}

	a.votersOnly = association.RunByVoters(a.Association)
	if association.AllowsFirstRun(a.Association) {
		a.catchUpWith = rollouts.Active
	}
}

// noteRelabeling sets a.Relabeled. The hosts whose labels were renamed match only the newest version's
// targets, and need the active one to go back to.
func (a *Active) noteRelabeling(v state.View, d *fleet.Definition) {
	a.Relabeled = v.Relabeled(d.Name) != nil
	if !a.Relabeled {
		return
	}
	if newest, err := association.Parse(v.DefinedContent(d.Newest().Content)); err == nil {
		a.successor = newest.Targets
	}
}

// GoBackLimit returns how many of the hosts of the last rollout may undo it at once.
func (a *Active) GoBackLimit(v state.View) (limit, hosts int) {
	if last := v.Rollouts(a.Name).Last; last != nil {
		n := last.Hosts.Counts
		hosts = n.Succeeded + n.Failed + n.Partial + n.Offline + n.NotStarted
	}

	const anyErrors = ""
	limit, _ = absoluteLimits(association.Rollout(a.Association).Tasks[0].MaxConcurrency, anyErrors, hosts)
	return limit, hosts
}

// Selector returns a predicate that matches an association's hosts. An association with a
// Problem stays assigned, so that its hosts report it as unknown and keep their records. If
// the owner has lost all permissions, every targeted host matches.
func (a *Active) Selector(v state.View) func(*fleet.Node) bool {
	var targets []func(*fleet.Node) bool
	for _, target := range slices.Concat(a.Association.Targets, a.successor) {
		targets = append(targets, matcher(v, &target))
	}

	return func(n *fleet.Node) bool {
		if a.enrolledAfter != 0 && n.Enrolled <= a.enrolledAfter {
			return false
		}
		for _, matches := range targets {
			if matches(n) {
				return a.permitted == nil || a.permitted(n)
			}
		}
		return false
	}
}

// WaitsForVoters reports whether a host must not start any run by itself.
func (a *Active) WaitsForVoters(n *fleet.Node) bool {
	catchesUp := a.catchUpWith != nil && mayHaveMissed(a.catchUpWith, n)
	return a.votersOnly && !catchesUp
}

// bindActive binds the revision that r.e rolled out. It returns nil if this release cannot read it.
// settled is the stamp of the association's last rollout.
func (r *associationRun) bindActive(settled int64) *Active {
	version := r.SourceOf(&r.e)
	content, err := association.Parse(r.DefinedContent(version.Content))
	if err != nil {
		return nil
	}

	a := &Active{Association: content, Owner: state.OwnerName(version)}
	a.Assignment = association.Assignment{
		Name:     r.e.Name,
		Version:  version.N,
		Defined:  version.Stamp,
		Revision: r.e.Revision,
		Settled:  settled,
		Schedule: association.ScheduleOf(content),
		Severity: association.Severity(content),
		Paused:   r.Paused(r.e.Type, r.e.Name),
	}

	r.setAssociation(content)

	// Use only the versions that the rollout read. Nil pins would allow any version, which is right
	// only for patch installations: each of those reads the current baseline.
	r.pins = append([]fleet.ExecutionUse{}, r.e.Uses...)
	if r.isAssociationInstall() {
		r.pins = nil
	}

	task := &r.window.Tasks[0]
	if err := r.bindJob(a, version, task); err != nil {
		r.setActiveProblem(a, task, err)
	}
	return a
}

// bindJob sets the job of a, and the hosts on which its owner may run it.
func (r *associationRun) bindJob(a *Active, version *fleet.DefinitionVersion, task *fleet.WindowTask) error {
	b, err := r.bindAsOwner(version, task)
	if err != nil {
		return err
	}
	if task.Runbook != "" { // the voters run a runbook, so hosts get no job
		a.permitted = r.permittedHostFilter(b.need)
		return nil
	}

	a.groups, err = HostGroups(r.View, r.owner, b.document, b.req.Parameters)
	if err != nil {
		a.listsHosts = true // a change to the hosts may resolve the error
		return err
	}
	a.listsHosts = a.groups != nil

	a.freezes, err = r.freezesOfJob(a)
	if err != nil {
		return err
	}

	a.bound = b
	a.permitted = r.permittedHostFilter(a.bound.need)

	// Patch baselines differ between hosts, so Catalog.assign builds a job that needs them.
	if !commandbuild.NeedsBaselines(b.req) {
		job := association.Job{Document: b.content, Parameters: b.req.Parameters, RunAs: a.Association.RunAs, Groups: a.groups, Freezes: a.freezes}
		a.job = job.Encode()
		a.Job = fleet.Sum(a.job)
	}
	return nil
}

// setActiveProblem records why an association cannot run. It stays assigned to the owner's hosts, so
// that they report the problem.
func (r *associationRun) setActiveProblem(a *Active, task *fleet.WindowTask, err error) {
	a.Err = err
	a.Problem = truncateReason(err.Error())

	need := partialPermission(task)
	if r.owner != nil && policy.Of(r.owner).Allows(need) {
		a.permitted = r.permittedHostFilter(need)
	}
}

// bindAsOwner sets r.owner to the owner of version, and binds task with their current permissions.
func (r *associationRun) bindAsOwner(version *fleet.DefinitionVersion, task *fleet.WindowTask) (_ *bound, err error) {
	r.owner, err = r.ActiveOwner(version, r.LastStamp())
	if err != nil {
		return nil, err
	}
	return r.bindAssociation(task)
}
