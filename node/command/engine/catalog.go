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
	"fleet/node/spec/association"
	"fleet/node/spec/commandbuild"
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

	r := newAssociationRun(&run{View: v, e: rollouts.Active.Execution, in: Input{Eligible: eligible}})
	a := r.bindActive(rollouts.Last.Stamp)
	if a == nil {
		return
	}

	a.restrictToVoters(v, rollouts)
	a.noteTakeover(rollouts.Active)
	a.noteRelabeling(v, d)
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
	case a.WaitsForVoters(n), a.votersOnly && a.Relabeled:
		assigned.Problem = association.VotersInstall
	case a.votersOnly:
		assigned.Problem = association.FirstRunAllowed
	case a.Relabeled:
		assigned.Problem = association.LabelsChanged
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
	job = association.Job{Document: a.bound.content, Parameters: req.Parameters, RunAs: req.RunAs, Groups: a.groups, Freezes: a.freezes}.Encode()
	assigned.Job = fleet.Sum(job)
	return assigned, job
}
