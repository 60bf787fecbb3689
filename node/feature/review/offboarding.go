package review

// What happens to someone's work when their access is revoked.
//
// The functions here compare the state before and after a change, and only describe its effects on
// what is running. leftovers.go covers what the person leaves behind.
//
// A run depends on two principals: its starter, who asked for it, and its owner, whose permissions
// it uses. The sponsor of a request is the operator who signed it.

import (
	"fmt"
	"maps"
	"slices"

	"fleet/node/command/engine"
	"fleet/node/feature/recordings"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Visible says which parts of the state a caller may read.
type Visible struct {
	Command   func(*fleet.Command) bool
	Execution func(*fleet.Execution) bool
}

// OpenWorkConsequences returns what a change does to the sessions, runs and commands that lose their permission.
func OpenWorkConsequences(before, after state.View, now int64, sees Visible) (all []fleet.Consequence) {
	change := accessChange{before: before, after: after, now: now}
	for _, e := range before.OpenExecutions() {
		if work := change.effectOnRun(engine.WithOwner(before, &e.Execution)); work != nil {
			all = append(all, work.describe(sees.Execution(&e.Execution)))
		}
	}
	for _, c := range before.OpenCommands() {
		if work := change.effectOnCommand(c); work != nil {
			all = append(all, work.describe(sees.Command(c)))
		}
	}
	return all
}

// affectedWork is a consequence that has no message yet.
type affectedWork struct {
	fleet.Consequence
	details string // follows the type and name in the message
	queued  string // follows "keeps running"
}

// describe adds the message. Work that is not visible to the caller is reported anonymously.
func (w *affectedWork) describe(visible bool) fleet.Consequence {
	one, details, queued := w.Consequence, w.details, w.queued
	if !visible {
		one.Name = "(outside your roles)"
		one.Remedy = ""
		details, queued = "", ""
	}

	switch what := one.Type + " " + one.Name + details; one.Effect {
	case fleet.EffectEnds:
		one.Message = "this change ends " + what
	case fleet.EffectNarrows:
		one.Message = "this change takes permissions from " + what + ", so its next steps and its cleanup can fail"
	default:
		one.Message = what + " keeps running" + queued
	}
	return one
}

// accessChange compares the states before and after a change.
type accessChange struct {
	before, after state.View
	now           int64
}

// revokes reports whether a request had a valid sponsor, and no longer has one.
func (a accessChange) revokes(kind entry.Kind, object string) bool {
	_, errBefore := a.before.Sponsor(kind, object, a.now)
	_, errAfter := a.after.Sponsor(kind, object, a.now)
	return errBefore == nil && errAfter != nil
}

func (a accessChange) revokesStarter(e *fleet.Execution) bool {
	return a.revokes(entry.KindSignal, state.SignalObject(e.ID, fleet.SignalStart))
}

func (a accessChange) removesOwner(e *fleet.Execution) bool {
	return a.before.Operator(e.Owner) != nil && a.after.Operator(e.Owner) == nil
}

// effectOnRun returns nil for a run that is unaffected, or that is part of another run.
func (a accessChange) effectOnRun(e *fleet.Execution) *affectedWork {
	if e.Parent() != "" {
		return nil
	}

	const shortID = 8 // characters of the ID in a suggested command
	work := &affectedWork{
		Consequence: fleet.Consequence{Type: "run", Name: e.ID, Effect: fleet.EffectEnds},
		details:     " of " + state.DefinitionNoun(e.Type) + " " + e.Name,
	}
	isRunbook := e.Type == fleet.RunbookType
	if isRunbook && a.removesOwner(e) {
		work.details += ", without its cleanup steps"
		work.Remedy = "to run them first: fleet runbook stop " + e.ID[:shortID]
		return work
	}

	// If the starter keeps their access, only a runbook that loses permissions is reported.
	if !a.revokesStarter(e) {
		if !isRunbook || !a.narrows(e) {
			return nil
		}
		work.Effect = fleet.EffectNarrows
		work.Remedy = "wait for it, or stop it first: fleet runbook stop " + e.ID[:shortID]
		return work
	}

	// The starter is revoked. That ends the run, unless it has an owner of its own who remains.
	switch {
	case e.Type == fleet.AccessType:
		work.Type = "request"
		work.details = " for role " + e.Role
	case e.Type == fleet.RolloutType:
		work.Type = "rollout"
		work.details = ""
	case e.Personal():
		work.details += ", without its cleanup steps"
		work.Remedy = "to run them first: fleet runbook stop " + e.ID[:shortID]
	case a.removesOwner(e):
		work.details += ", because its owner is removed"
	case e.Status == fleet.ExecutionPending: // the voters check the starter again before they begin
		work.details += ", which has not started"
	default:
		work.Effect = fleet.EffectContinues
		work.Remedy = "to stop it: fleet " + state.DefinitionNoun(e.Type) + " stop " + e.ID[:shortID]
		if e.Type == fleet.AssociationType {
			work.Remedy = "to stop it: fleet state pause " + e.Name
		}
	}
	return work
}

// effectOnCommand returns nil for a command or session that keeps its permission.
func (a accessChange) effectOnCommand(c *fleet.Command) *affectedWork {
	run := a.before.Execution(c.Execution)
	switch {
	case run != nil:
		if !a.revokesOutermostRun(&run.Execution) {
			return nil
		}
	case c.DocumentName == entry.SessionDocument && a.before.Host(c.Targets[0]) != nil:
		return a.effectOnSession(c)
	case !a.revokes(entry.KindSendCommand, string(c.ID)):
		return nil
	}

	return &affectedWork{
		Consequence: fleet.Consequence{
			Type:   "command",
			Name:   string(c.ID),
			Effect: fleet.EffectContinues,
			Remedy: "to stop it: fleet command cancel " + string(c.ID),
		},
		details: " (" + c.DocumentName + ")",
		queued:  describeQueued(c),
	}
}

// describeQueued says on how many hosts a command has yet to start, or returns "" if on none.
func describeQueued(c *fleet.Command) string {
	switch waiting := c.Count(fleet.Pending, fleet.Staged, fleet.Released); waiting {
	case 0:
		return ""
	case 1:
		return ", and can still start on 1 host"
	default:
		return fmt.Sprintf(", and can still start on %d hosts", waiting)
	}
}

// revokesOutermostRun reports whether the outermost run that e is part of loses its owner or its starter.
func (a accessChange) revokesOutermostRun(e *fleet.Execution) bool {
	outermost := e
	for parent := range a.before.Lineage(e) {
		outermost = parent
	}
	return a.removesOwner(outermost) || a.revokesStarter(outermost)
}

// effectOnSession returns nil unless the session was permitted, and no longer is.
func (a accessChange) effectOnSession(c *fleet.Command) *affectedWork {
	_, errBefore := recordings.SessionTerms(a.before, c, a.now)
	_, errAfter := recordings.SessionTerms(a.after, c, a.now)
	if errBefore != nil || errAfter == nil {
		return nil
	}

	host := a.before.Host(c.Targets[0])
	details := fmt.Sprintf(" of %s as %s on %s", c.Operator, c.AccountName(), host.Name)
	if recordings.IsRevoked(errAfter) {
		details += ", and kills what it started"
	}
	return &affectedWork{
		Consequence: fleet.Consequence{
			Type:   "session",
			Name:   string(c.ID),
			Effect: fleet.EffectEnds,
			Remedy: fmt.Sprintf("a host that is cut off from the voters ends it only when it reconnects; check with: fleet session show %.8s", c.ID),
		},
		details: details,
	}
}

// narrows reports whether a run loses a permission or a host, or its access expires at once.
func (a accessChange) narrows(e *fleet.Execution) bool {
	ownerBefore, err := a.before.ExecutionOwner(e, a.now)
	if err != nil {
		return false // it had nothing to lose
	}
	ownerAfter, err := a.after.ExecutionOwner(e, a.now)
	if err != nil {
		return true
	}
	if ownerAfter.Over(a.now) && !ownerBefore.Over(a.now) {
		return true
	}

	permissions := policy.Of(ownerAfter)
	if _, lacks := permissions.Lacks(policy.Of(ownerBefore)); lacks {
		return true
	}

	// With the same permissions, the run can still lose a host whose labels change.
	for _, n := range a.after.Nodes() {
		old := a.before.Node(n.ID)
		if old == nil || maps.Equal(old.Labels, n.Labels) {
			continue
		}
		grants := permissions.Grants()
		if permitsCommands(grants, a.before.Host(n.ID)) && !permitsCommands(grants, a.after.Host(n.ID)) {
			return true
		}
	}
	return false
}

func permitsCommands(grants []policy.Grant, host *policy.Host) bool {
	return slices.ContainsFunc(grants, func(g policy.Grant) bool {
		return g.Operation == policy.SendCommand && g.Covers(*host)
	})
}
