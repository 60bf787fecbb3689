package engine

// An association is a document that hosts apply by themselves, on a schedule. A change to it is
// first tried in a rollout. If that passes, its revision (the association's version, with the
// versions of the documents and parameters that it uses) becomes the active one.
//
// This file builds the list that each host receives: the active revisions that target it, and for
// each one a job, which is the document and its parameters.
//
// To bind an association is to resolve that document and its parameters, with the permissions of
// the association's owner. A stamp is the time of an entry in the replicated log.

import (
	"math"

	"fleet/node/fleet"
	"fleet/node/lib/hosttemplate"
	"fleet/node/spec/association"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/policy"
	"fleet/node/spec/recording"
	"fleet/raftfsm/state"
)

// Catalog is the active revision of every association, bound to its documents and parameters.
// It is valid until definitions, executions, operators or voters change, and until Expires.
type Catalog struct {
	Active  []*Active // by name
	Expires int64     // the stamp at which the first owner expires

	PausedSince int64 // when all automation was paused, or 0; the catalog is stale once that changes
	ListsHosts  bool  // a template lists hosts, so the catalog is also stale once any host changes

	changed    int64 // the stamp of the latest change, by which hosts recognize a stale list
	baselines  []fleet.DefinitionView
	recordings []recordingPolicy // by name
}

type recordingPolicy struct {
	assigned association.Recording
	content  *fleet.RecordingPolicy
}

// Active is the revision of an association that hosts currently apply.
type Active struct {
	association.Assignment

	Association *fleet.Association
	Owner       fleet.OperatorName
	Err         error // reported to hosts as Problem

	bound      *bound                 // the resolved document and parameters; nil if Err is set, and for a runbook
	groups     []hosttemplate.Group   // the hosts that its templates list
	listsHosts bool                   // its templates list hosts, or failed in the attempt
	permitted  func(*fleet.Node) bool // nil if the owner has no permission on any host
	job        []byte                 // nil if it depends on the host
	votersOnly bool                   // hosts must not start a run themselves

	// Despite votersOnly, the hosts that this rollout missed may start their first run. It can be nil.
	catchUpWith *state.Execution
}

// NewCatalog binds the associations. eligible has the hosts that store the log but do not vote.
func NewCatalog(v state.View, eligible []fleet.NodeID) *Catalog {
	c := &Catalog{Expires: math.MaxInt64, PausedSince: v.PausedSince()}
	for _, d := range v.DefinitionsOfType(fleet.AssociationType) {
		c.addAssociation(v, d, eligible)
	}
	for _, d := range v.DefinitionsOfType(fleet.RecordingPolicyType) {
		c.addRecordingPolicy(v, d)
	}

	// Include permission changes in the timestamp, so that hosts treat a list from before an owner
	// lost permissions as stale.
	if changes := v.Appointments(); len(changes) > 0 && !c.Unused() {
		c.changed = max(c.changed, changes[len(changes)-1].Stamp)
	}
	return c
}

// addAssociation adds the active revision of d, if it has one. In either case, it advances c.changed.
func (c *Catalog) addAssociation(v state.View, d *fleet.Definition, eligible []fleet.NodeID) {
	c.changed = max(c.changed, d.Versions[0].Stamp) // when it was removed, or re-created after a removal

	// The rollouts of a removed association do not count, or c.changed would decrease when they are pruned.
	rollouts := v.Rollouts(d.Name)
	if rollouts.Last != nil && !d.Newest().Removed {
		c.changed = max(c.changed, rollouts.Last.Stamp)
	}
	if rollouts.Active == nil {
		return
	}

	r := &run{View: v, e: rollouts.Active.Execution, in: Input{Eligible: eligible}}
	a := r.bindActive(rollouts.Last.Stamp)
	if a == nil {
		return
	}

	a.restrictToVoters(v, rollouts)
	c.setPauseState(v, a, d, rollouts)

	if r.owner != nil && r.owner.Until != 0 {
		c.Expires = min(c.Expires, r.owner.Until)
	}
	needsBaselines := a.bound != nil && a.job == nil
	if needsBaselines && c.baselines == nil {
		c.baselines = Baselines(v)
	}
	c.ListsHosts = c.ListsHosts || a.listsHosts
	c.Active = append(c.Active, a)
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

// setPauseState applies a pause of all automation to a. If its definition d is paused itself, it
// also records the log index of that pause.
func (c *Catalog) setPauseState(v state.View, a *Active, d *fleet.Definition, rollouts state.Rollouts) {
	if c.PausedSince != 0 || awaitsRolloutAfterPause(v, d, rollouts) {
		a.Paused = true
	}
	for _, label := range d.Labels {
		if label.Label == fleet.PausedLabel {
			a.PausedAt = label.Index
			break
		}
	}
}

// awaitsRolloutAfterPause reports whether an association was changed while automation was paused
// after a restore, and that change has not finished rolling out. The association stays paused until
// then, or hosts would briefly revert to the old revision. rollouts.Last must not be nil.
func awaitsRolloutAfterPause(v state.View, d *fleet.Definition, rollouts state.Rollouts) bool {
	lastActivity := max(rollouts.Last.Due, d.Newest().Stamp)
	if lastActivity > v.ResumedAt() {
		return false
	}
	return rollouts.Open != nil || NeedsRollout(v, d.Name)
}

func (c *Catalog) addRecordingPolicy(v state.View, d *fleet.Definition) {
	newest := d.Newest()
	c.changed = max(c.changed, newest.Stamp)

	content, err := recording.Parse(v.DefinedContent(newest.Content))
	if err != nil {
		return // a removal has no content
	}
	assigned := association.Recording{Name: d.Name, Version: newest.N, Auditors: content.Auditors, Syslog: content.Syslog}
	c.recordings = append(c.recordings, recordingPolicy{assigned, content})
}

// Unused reports whether the fleet has no trace of any association or recording policy. Every host's
// list then has the digest association.Unused.
func (c *Catalog) Unused() bool { return c.changed == 0 }

// bindActive binds the revision that r.e rolled out. It returns nil if this release cannot read it.
// settled is the stamp of the association's last rollout.
func (r *run) bindActive(settled int64) *Active {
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

	r.association = content
	r.window = association.Rollout(content)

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
func (r *run) bindJob(a *Active, version *fleet.DefinitionVersion, task *fleet.WindowTask) error {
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

	a.bound = b
	a.permitted = r.permittedHostFilter(a.bound.need)

	// Patch baselines differ between hosts, so Catalog.assign builds a job that needs them.
	if !commandbuild.NeedsBaselines(b.req) {
		job := association.Job{Document: b.content, Parameters: b.req.Parameters, RunAs: a.Association.RunAs, Groups: a.groups}
		a.job = job.Encode()
		a.Job = fleet.Sum(a.job)
	}
	return nil
}

// setActiveProblem records why an association cannot run. It stays assigned to the owner's hosts, so
// that they report the problem.
func (r *run) setActiveProblem(a *Active, task *fleet.WindowTask, err error) {
	a.Err = err
	a.Problem = truncateReason(err.Error())

	need := partialPermission(task)
	if r.owner != nil && policy.Of(r.owner).Allows(need) {
		a.permitted = r.permittedHostFilter(need)
	}
}

// bindAsOwner sets r.owner to the owner of version, and binds task with their current permissions.
func (r *run) bindAsOwner(version *fleet.DefinitionVersion, task *fleet.WindowTask) (_ *bound, err error) {
	r.owner, err = r.ActiveOwner(version, r.LastStamp())
	if err != nil {
		return nil, err
	}
	return r.bindAssociation(task)
}

// Selector returns a predicate that matches an association's hosts. An association with a
// Problem stays assigned, so that its hosts report it as unknown and keep their records. If
// the owner has lost all permissions, every targeted host matches.
func (a *Active) Selector(v state.View) func(*fleet.Node) bool {
	targets := make([]func(*fleet.Node) bool, len(a.Association.Targets))
	for i := range targets {
		targets[i] = matcher(v, &a.Association.Targets[i])
	}

	return func(n *fleet.Node) bool {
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

// Recordings returns the recording policies that cover a host.
func (c *Catalog) Recordings(n *fleet.Node) (all []association.Recording) {
	for _, p := range c.recordings {
		if recording.Covers(p.content, n.Labels) {
			all = append(all, p.assigned)
		}
	}
	return all
}

// List returns the associations of a host, and their jobs by digest.
func (c *Catalog) List(v state.View, n *fleet.Node) (*association.List, map[fleet.Digest][]byte) {
	list := &association.List{
		Fleet:      v.Fleet().ID,
		Node:       n.ID,
		Epoch:      v.Trust().Epoch,
		Labels:     n.Index,
		Changed:    c.changed,
		Recordings: c.Recordings(n),
	}

	jobs := map[fleet.Digest][]byte{}
	for _, a := range c.Active {
		// A host knows nothing of a runbook's run, so it could not report on it.
		if a.Association.Runbook != "" || !a.Selector(v)(n) {
			continue
		}
		assigned, job := c.assign(a, n)
		if job != nil {
			jobs[assigned.Job] = job
		}
		list.Assignments = append(list.Assignments, assigned)
	}
	return list, jobs
}

// assign returns an association as one host receives it. job is nil if the host has no use for it.
func (c *Catalog) assign(a *Active, n *fleet.Node) (assigned association.Assignment, job []byte) {
	assigned = a.Assignment
	if a.bound == nil { // Problem has the reason
		return assigned, nil
	}

	// A Problem keeps the host from starting a run by itself. It still gets the job, from which
	// patching learns the packages that it must not upgrade.
	switch {
	case a.WaitsForVoters(n):
		assigned.Problem = association.VotersInstall
	case a.votersOnly:
		assigned.Problem = association.FirstRunAllowed
	}

	switch {
	case a.bound.installs: // the voters send each patch installation as a command
		assigned.Job = fleet.Digest{}
		return assigned, nil
	case a.job != nil: // all hosts have the same job
		return assigned, a.job
	}

	// The job includes the patch baselines, which depend on the host's labels.
	req := *a.bound.req
	if err := commandbuild.Baselines(&req, c.baselines, []fleet.NodeView{{InstanceId: n.ID, Labels: n.Labels}}); err != nil {
		assigned.Problem = truncateReason(err.Error())
		return assigned, nil
	}
	job = association.Job{Document: a.bound.content, Parameters: req.Parameters, RunAs: req.RunAs, Groups: a.groups}.Encode()
	assigned.Job = fleet.Sum(job)
	return assigned, job
}
