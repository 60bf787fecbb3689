package engine

// An association is a document that hosts apply by themselves, on a schedule. Whenever it or a
// definition that it uses changes, the voters first try the new revision in a rollout, which runs
// like a maintenance window with one task. If the rollout passes, the revision is activated.
// Otherwise hosts keep applying the previous one. ssmmode.go has the exceptions for fleet.ModeSSM.
//
// This file decides when a rollout starts. r.e is its record, and a use (fleet.ExecutionUse) is the
// version of a document, parameter or package that it read. Canaries are the hosts that run first.

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/association"
	"fleet/node/spec/window"
	"fleet/raftfsm/state"
)

// ErrWaiting delays a rollout until its canaries are available. Otherwise the leader could
// skip them by reporting them offline.
var ErrWaiting error = fleet.Errorf(fleet.Unavailable, fleet.ReasonNoCanary+" or needs an upgrade")

// ErrPaused delays all automation.
var ErrPaused error = fleet.Errorf(fleet.Conflict, `automation is paused after a restore, until "fleet backup resume"`)

var errInterrupted error = fleet.Errorf(fleet.Conflict, "the association was paused, or its owner lost their permissions")

// maxAttempts limits the rollouts of one revision whose canaries are unreachable.
const maxAttempts = 3

// NeedsRollout reports whether an association needs a rollout that has not started.
func NeedsRollout(v state.View, name string) bool {
	version := v.Newest(fleet.AssociationType, name)
	rollouts := v.Rollouts(name)
	if version == nil || rollouts.Open != nil || v.Paused(fleet.AssociationType, name) {
		return false
	}

	last := rollouts.Last
	if last == nil || last.Source != version.Index || changedUse(v, last.Uses) != nil {
		return true
	}

	// Nothing has changed, but the last rollout may need another attempt.
	if rollouts.Active != nil && rollouts.Active.Revision == last.Revision {
		return false
	}
	interrupted := last.Status == fleet.ExecutionCancelled && last.Halted && v.StoppedBy(last.ID) == ""
	return interrupted || lostCanaries(v, last)
}

// lostCanaries reports whether a rollout reached no host, and is worth another attempt. A host
// counts as online for a while after it has gone, and can be chosen as a canary in that time.
func lostCanaries(v state.View, last *state.Execution) bool {
	n := last.Hosts.Counts
	reached := n.Succeeded + n.Failed + n.Partial
	if last.Status != fleet.ExecutionFailed || n.Offline == 0 || reached > 0 {
		return false
	}

	attempts := 0
	for _, e := range v.ExecutionsOf(last.Type, last.Name) {
		if e.Revision == last.Revision {
			attempts++
		}
	}
	return attempts < maxAttempts
}

// setAssociation gives the run the one task that applies a.
func (r *associationRun) setAssociation(a *fleet.Association) {
	r.association = a
	r.window = association.Rollout(a)
}

// loadAssociation reads the owner and the task of a rollout. If the rollout must not continue, it sets r.broken.
func (r *associationRun) loadAssociation() {
	r.loadOwner()
	content, _ := r.storedTasks()
	a, err := association.Parse(content)
	if err != nil {
		r.broken = cmp.Or(r.broken, err)
		return
	}
	r.setAssociation(a)
	if r.broken != nil {
		return
	}

	newest := r.Newest(r.e.Type, r.e.Name)
	held, current := splitHeld(r.e.Uses)
	r.held = held
	used := changedUse(r.View, current)
	switch {
	case newest.Index != r.e.Source:
		r.broken = fleet.Errorf(fleet.Conflict, "version %d replaced it", newest.N)
	case r.Paused(r.e.Type, r.e.Name):
		r.broken = fleet.Errorf(fleet.Conflict, "the association was paused")
	case used != nil:
		r.broken = fleet.Errorf(fleet.Conflict, "%s %s changed", state.DefinitionNoun(used.Type), used.Name)
	}
}

// startRolloutIfDue starts the rollout of an association, and reports whether one is due.
func (r *associationRun) startRolloutIfDue() (bool, error) {
	name := r.in.Association
	due := time.Unix(0, r.in.Time)

	// Without a change, only a scheduled run can be due.
	r.onSchedule = !NeedsRollout(r.View, name)
	if r.onSchedule {
		due = NextRollout(r.View, name, due)
		if due.IsZero() || due.UnixNano() > r.in.Time {
			return false, nil
		}
	}

	r.e = fleet.Execution{Type: fleet.AssociationType, Name: name, Due: due.UnixNano()}
	r.bindVersion(r.Newest(r.e.Type, name))
	r.loadAssociation()
	r.held = valuesToHold(r.View, name)

	// The ID depends on the revision, which beginRollout computes. It is set even after an error.
	err := r.beginRollout()
	r.e.ID = r.Rollouts(name).NextID(r.Fleet().ID, name, r.e.Revision)
	return true, err
}

// beginRollout pins the revision of a rollout. If there is nothing to run, the rollout passes
// immediately.
func (r *associationRun) beginRollout() error {
	if r.broken != nil {
		return r.broken
	}

	task := &r.window.Tasks[0]
	b, err := r.bindAssociation(task)
	if err != nil {
		return err
	}
	encodedUses := r.finalizeUses(task, b)
	if err := checkUses(encodedUses); err != nil {
		return err
	}

	status, skipReason, err := r.reasonToSkipRollout(task, b)
	if err != nil {
		return err
	}

	r.recordRolloutStart(b, encodedUses)
	if skipReason != "" {
		r.noteLeftOut(r.association.Targets, b.need) // the hosts that the owner's roles do not cover
		r.setFinalStatus(r.withLeftOut(status, skipReason))
		r.e.Activated = r.passesWithoutRunning(status)
	}
	return nil
}

// finalizeUses makes r.uses the sorted list of the definitions whose change must start another
// rollout, and returns its encoding.
func (r *associationRun) finalizeUses(task *fleet.WindowTask, b *bound) []byte {
	if task.Runbook == "" {
		r.usePackages(b)
	}

	// Editing a baseline must not start a patch installation. So an installation records no uses,
	// and reads the current baseline each time.
	if b.installs {
		r.uses = nil
	}

	slices.SortFunc(r.uses, func(x, y fleet.ExecutionUse) int {
		return cmp.Or(cmp.Compare(x.Type, y.Type), cmp.Compare(x.Name, y.Name), cmp.Compare(x.Selector, y.Selector))
	})
	return wire.MustMarshal(r.uses)
}

// recordRolloutStart sets the revision, status and times in the record of a new rollout.
func (r *associationRun) recordRolloutStart(b *bound, encodedUses []byte) {
	if last := r.Rollouts(r.e.Name).Last; last != nil && last.Source == r.e.Source {
		r.e.Due = max(r.e.Due, last.Due+1) // Due orders a version's rollouts, even if clocks are set back
	}

	// The revision identifies the version together with the definitions that it uses.
	const revisionDigits = 32
	version := r.SourceOf(&r.e)
	revision := fleet.Sum(fmt.Appendf(encodedUses, "%d %s", version.Stamp, version.Content))
	r.e.Revision = cmp.Or(r.keptRevision(), revision.String()[:revisionDigits])
	r.e.Uses = r.uses

	r.e.Status = fleet.ExecutionInProgress
	r.e.Started = r.in.Time
	r.e.StartBy = r.in.Time + int64(association.RolloutTime)
	if b.installs {
		r.e.StartBy = r.e.Due + int64(association.InstallTime)
	}
}

// passesWithoutRunning reports whether a rollout that ends without a command activates its revision.
func (r *associationRun) passesWithoutRunning(status fleet.ExecutionStatus) bool {
	if status != fleet.ExecutionSkipped {
		return status == fleet.ExecutionSuccess
	}

	// A change freeze skipped the rollout. An association that runs only once has no later run to
	// make up for that, so it must not look as if it had passed.
	if r.followsSSM() && r.association.Schedule == fleet.ScheduleOnce {
		return false
	}

	// The skipped run was to retry an interrupted change, which hosts would start as soon as it is active.
	if !association.ObeysFreezes(r.association) && !isLastActive(r.Rollouts(r.e.Name)) {
		return false
	}
	return r.e.Scheduled() // false if an operator requested the rollout
}

// reasonToSkipRollout returns the status and reason of a rollout that ends without a command. The reason
// is empty if it can start, and an error means that it must not be recorded as started.
func (r *associationRun) reasonToSkipRollout(task *fleet.WindowTask, b *bound) (_ fleet.ExecutionStatus, reason string, _ error) {
	hosts := r.untargetedHosts(task, b.need)
	blockedStatus, blockedReason := r.startObstacle()
	canaries, canaryErr := r.canaries(task, hosts, b.installs) // matters only if the rollout is not skipped
	isOffline := func(n *fleet.Node) bool { return r.in.Offline(n.ID) }
	startedByChange := r.e.Scheduled() && !r.onSchedule // by neither an operator nor the schedule

	switch {
	case r.isRedescribed():
		return fleet.ExecutionSuccess, reasonRedescribed, nil
	case association.Continues(r.association) && startedByChange:
		return fleet.ExecutionSuccess, takeoverReason(r.association), nil
	case len(hosts) == 0 && !association.IsTargetless(r.association):
		return fleet.ExecutionSuccess, "no hosts match yet", nil
	case r.association.ApplyOnlyAtCronInterval && startedByChange:
		return fleet.ExecutionSuccess, "hosts apply it at the next scheduled time", nil
	case blockedStatus != "":
		return blockedStatus, blockedReason, nil
	case errors.Is(canaryErr, errNoCanary):
		return "", "", ErrWaiting
	case slices.ContainsFunc(canaries, isOffline): // an offline voter is not replaced by another canary
		return "", "", ErrWaiting
	case canaryErr != nil:
		return "", "", window.InField("CanaryHosts", canaryErr)
	}
	return "", "", nil
}

// CheckAssociation is Check for a valid association.
func CheckAssociation(v state.View, a *fleet.Association, owner *fleet.Operator) error {
	r := newAssociationRun(&run{View: v, owner: owner, in: Input{Offline: func(fleet.NodeID) bool { return false }}})
	r.setAssociation(a)
	if err := r.check(); err != nil {
		return association.WithoutTask(err)
	}

	task := &r.window.Tasks[0]
	if hosts := r.untargetedHosts(task, partialPermission(task)); len(hosts) > 0 {
		if _, err := r.canaries(task, hosts, r.isAssociationInstall()); err != nil {
			return window.InField("CanaryHosts", err)
		}
	}
	return checkUses(wire.MustMarshal(r.uses))
}

// AssociationProblem reports why a stored version of an association cannot be rolled out now.
func AssociationProblem(v state.View, version *fleet.DefinitionVersion, stamp int64) error {
	a, err := association.Parse(v.DefinedContent(version.Content))
	if err != nil {
		return err
	}
	owner, err := v.ActiveOwner(version, stamp)
	if err != nil {
		return err
	}
	return CheckAssociation(v, a, owner)
}
