package derive

// The rollout of an association is a window with one task. It starts whenever the association,
// or a definition that it uses, has changed.

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/association"
	"fleet/node/spec/bind"
	"fleet/node/spec/window"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// ErrWaiting delays a rollout until its canaries are available. Otherwise the leader could
// skip them by reporting them offline.
var ErrWaiting error = fleet.Errorf(fleet.Unavailable, fleet.ReasonNoCanary+" or needs an upgrade")

// ErrPaused delays all automation.
var ErrPaused error = fleet.Errorf(fleet.Conflict, `automation is paused after a restore, until "fleet backup resume"`)

var errInterrupted error = fleet.Errorf(fleet.Conflict, "the association was paused, or its owner lost their permissions")

// maxUses keeps a record within entry.MaxRecord.
const maxUses = 16 << 10 // bytes

// maxAttempts limits the rollouts of one revision whose canaries are unreachable.
const maxAttempts = 3

// Outdated reports whether an association needs a rollout that has not started.
func Outdated(v state.View, name string) bool {
	version, rollouts := v.Newest(fleet.AssociationType, name), v.Rollouts(name)
	if version == nil || rollouts.Open != nil || v.Paused(fleet.AssociationType, name) {
		return false
	}
	last := rollouts.Last
	if last == nil || last.Source != version.Index || changedUse(v, last.Uses) != nil {
		return true
	}
	interrupted := last.Status == fleet.ExecutionCancelled && last.Halted && v.StoppedBy(last.ID) == ""
	return (interrupted || lostCanaries(v, last)) && (rollouts.Active == nil || rollouts.Active.Revision != last.Revision)
}

// lostCanaries reports whether a rollout reached no host, and is worth another attempt. A host
// counts as online for a while after it has gone, and can be chosen as a canary in that time.
func lostCanaries(v state.View, last *state.Execution) bool {
	if n := last.Hosts.Counts; last.Status != fleet.ExecutionFailed || n.Offline == 0 || n.Succeeded+n.Failed+n.Partial > 0 {
		return false
	}
	attempts := slices.DeleteFunc(v.ExecutionsOf(last.Type, last.Name), func(e *state.Execution) bool { return e.Revision != last.Revision })
	return len(attempts) < maxAttempts
}

// changedUse returns a reference that now resolves to a different version, or nil.
func changedUse(v state.View, uses []fleet.ExecutionUse) *fleet.ExecutionUse {
	for i, u := range uses {
		if now, err := v.FindVersion(u.Type, u.Name, u.Selector); err != nil || now.N != u.Version || now.Stamp != u.Stamp {
			return &uses[i]
		}
	}
	return nil
}

// findVersion resolves a reference to a definition version. If r.pins is set, it finds only
// pinned versions. Otherwise it records the version in r.uses.
func (r *run) findVersion(typ, name, selector string) (*fleet.DefinitionVersion, error) {
	same := func(u fleet.ExecutionUse) bool { return u.Type == typ && u.Name == name && u.Selector == selector }
	if r.pins == nil {
		v, err := r.allowedVersion(typ, name, selector)
		if err == nil && !slices.ContainsFunc(r.uses, same) {
			r.uses = append(r.uses, fleet.ExecutionUse{Type: typ, Name: name, Selector: selector, Version: v.N, Stamp: v.Stamp})
		}
		return v, err
	}
	if i := slices.IndexFunc(r.pins, same); i >= 0 {
		if v, err := r.FindVersion(typ, name, fmt.Sprint(r.pins[i].Version)); err == nil && v.Stamp == r.pins[i].Stamp {
			return v, nil
		}
	}
	return nil, fleet.Errorf(fleet.NotFound, "the version of %s %s that was rolled out no longer exists", state.DefinitionNoun(typ), name)
}

// loadAssociation reads the task of a rollout, and finds out whether it may continue.
func (r *run) loadAssociation(content []byte) {
	a, err := association.Parse(content)
	if r.broken = cmp.Or(r.broken, err); err != nil {
		return
	}
	r.association, r.window = a, association.Rollout(a)
	switch newest, used := r.Newest(r.e.Type, r.e.Name), changedUse(r.View, r.e.Uses); {
	case r.broken != nil:
	case newest.Index != r.e.Source:
		r.broken = fleet.Errorf(fleet.Conflict, "version %d replaced it", newest.N)
	case r.Paused(r.e.Type, r.e.Name):
		r.broken = fleet.Errorf(fleet.Conflict, "the association was paused")
	case used != nil:
		r.broken = fleet.Errorf(fleet.Conflict, "%s %s changed", state.DefinitionNoun(used.Type), used.Name)
	}
}

// changed starts the rollout of an association, and reports whether one is due.
func (r *run) changed() (bool, error) {
	name, due := r.in.Association, time.Unix(0, r.in.Time)
	if r.onSchedule = !Outdated(r.View, name); r.onSchedule {
		if due = NextInstall(r.View, name, due); due.IsZero() || due.UnixNano() > r.in.Time {
			return false, nil
		}
	}
	r.e = fleet.Execution{Type: fleet.AssociationType, Name: name, Due: due.UnixNano()}
	r.use(r.Newest(r.e.Type, name))
	r.load()
	err := r.beginRollout()
	r.e.ID = r.Rollouts(name).NextID(r.Fleet().ID, name, r.e.Revision)
	return true, err
}

// beginRollout pins the revision of a rollout. If there is nothing to run, the rollout passes
// immediately.
func (r *run) beginRollout() error {
	if r.broken != nil {
		return r.broken
	}
	task := &r.window.Tasks[0]
	b, err := r.bind(task, nil)
	if err != nil {
		return err
	}
	if b.installs { // as in a window, each installation reads the current baseline, and editing that starts none
		r.uses = nil
	}
	slices.SortFunc(r.uses, func(a, b fleet.ExecutionUse) int {
		return cmp.Or(cmp.Compare(a.Type, b.Type), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Selector, b.Selector))
	})
	uses, hosts, skipped := wire.MustMarshal(r.uses), r.remaining(task, b.need), ""
	if err := checkUses(uses); err != nil {
		return err
	}
	status := fleet.ExecutionSuccess
	obstacle, why := r.installObstacle()
	switch canaries, err := r.canaries(task, hosts, b.installs); {
	case len(hosts) == 0:
		skipped = "no hosts match yet"
	case r.association.ApplyOnlyAtCronInterval && r.e.Scheduled() && !r.onSchedule:
		skipped = "hosts apply it at the next scheduled time"
	case obstacle != "":
		status, skipped = obstacle, why
	case errors.Is(err, errNoCanary), slices.ContainsFunc(canaries, func(n *fleet.Node) bool { return r.in.Offline(n.ID) }): // an offline voter is not replaced by another canary
		return ErrWaiting
	case err != nil:
		return window.In("CanaryHosts", err)
	}
	if last := r.Rollouts(r.e.Name).Last; last != nil && last.Source == r.e.Source {
		r.e.Due = max(r.e.Due, last.Due+1) // Due orders a version's rollouts, even if clocks are set back
	}
	version := r.SourceOf(&r.e)
	r.e.Uses, r.e.Revision = r.uses, fleet.Sum(fmt.Appendf(uses, "%d %s", version.Stamp, version.Content)).String()[:32]
	r.e.Status, r.e.Started, r.e.StartBy = fleet.ExecutionInProgress, r.in.Time, r.in.Time+int64(association.RolloutTime)
	if b.installs {
		r.e.StartBy = r.e.Due + int64(association.InstallTime)
	}
	if skipped != "" {
		r.noteLeftOut(r.association.Targets, b.need)
		r.decline(r.withLeftOut(status, skipped))
		r.e.Activated = status == fleet.ExecutionSuccess || status == fleet.ExecutionSkipped && r.e.Scheduled()
	}
	return nil
}

func checkUses(encoded []byte) error {
	if len(encoded) > maxUses {
		return fleet.Errorf(fleet.TooLarge, "the names of the documents and parameters that it uses total %d bytes; the limit is %d", len(encoded), maxUses)
	}
	return nil
}

// rolloutHosts limits the hosts of a step to what one command can name below entry.RoundLevel,
// keeping the canaries. The others apply the revision when it is active.
func (r *run) rolloutHosts(task *fleet.WindowTask, b *bound, hosts []*fleet.Node, first bool) []*fleet.Node {
	var canaries []*fleet.Node
	if first {
		canaries, _ = r.canaries(task, hosts, false) // send reports the error
	}
	room := entry.MaxTargetNodes - len(canaries)
	if bind.NeedsBaselines(b.req) { // leave room for the baselines, which list each host a second time
		room -= entry.MaxTargetNodes / 2
	}
	return slices.DeleteFunc(hosts, func(n *fleet.Node) bool {
		if slices.Contains(canaries, n) {
			return false
		}
		room--
		return room < 0
	})
}

// activate decides whether a rollout that ran to its end has passed.
func (r *run) activate() {
	task, last := &r.window.Tasks[0], r.lastStep(association.TaskName)
	switch all := r.tally(association.TaskName); {
	case r.e.Status == fleet.ExecutionIncomplete && r.e.Steps[0].Counts.Offline > 0 && (task.Canary > 0 || task.CanaryHosts != nil):
		// All hosts were canaries, and one is reported unreachable. Only the leader vouches for that
		// report, so it must not let the revision pass.
		r.e.Status, r.e.Reason = fleet.ExecutionFailed, "a canary was unreachable"
	case r.e.Status == fleet.ExecutionSuccess, r.e.Status == fleet.ExecutionIncomplete:
		r.e.Activated = true
	case all.hosts == 0 || all.status != fleet.ExecutionFailed || all.reason != "": // not activated; Reason is set for a failed canary or a forged result
	case all.cancelled > 0:
		r.e.Reason = "its command was cancelled"
	case last == &r.e.Steps[0] && (task.Canary > 0 || task.CanaryHosts != nil):
		r.e.Reason = "a canary did not succeed"
	case all.failed > all.allowed(all.hosts):
		r.e.Reason = all.exceeded()
	case !all.unstarted:
		r.e.Activated, r.e.Reason = true, "the failures are within MaxErrors "+all.maxErrors
	}
}

// CheckAssociation is Check for a valid association.
func CheckAssociation(v state.View, a *fleet.Association, owner *fleet.Operator) error {
	r := &run{View: v, association: a, window: association.Rollout(a), owner: owner, in: Input{Offline: func(fleet.NodeID) bool { return false }}}
	if r.installs() && v.Features() < entry.PatchLevel {
		return window.In("Patch", entry.ErrPatchLevel)
	}
	if err := r.check(); err != nil {
		return association.WithoutTask(err)
	}
	task := &r.window.Tasks[0]
	if hosts := r.remaining(task, partialPermission(task)); len(hosts) > 0 {
		if _, err := r.canaries(task, hosts, r.installs()); err != nil {
			return window.In("CanaryHosts", err)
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
