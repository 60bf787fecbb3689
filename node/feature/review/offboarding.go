package review

// What happens to someone's work when their access is revoked.

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/feature/recordings"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/spec/definition"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// Visible says which parts of the state a caller may read.
type Visible struct {
	Command   func(*fleet.Command) bool
	Execution func(*fleet.Execution) bool
}

// OpenWork returns what a change does to the sessions, runs and commands that lose their permission.
func OpenWork(before, after state.View, now int64, sees Visible) (all []fleet.Consequence) {
	change := accessChange{before: before, after: after, now: now}
	for _, e := range before.OpenExecutions() {
		if work := change.effectOnRun(&e.Execution); work != nil {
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
}

// describe adds the message. Work that is not visible to the caller is reported anonymously.
func (w *affectedWork) describe(visible bool) fleet.Consequence {
	one, details := w.Consequence, w.details
	if !visible {
		one.Name = "(outside your roles)"
		one.Remedy = ""
		details = ""
	}

	switch what := one.Type + " " + one.Name + details; one.Effect {
	case fleet.EffectEnds:
		one.Message = "this change ends " + what
	case fleet.EffectNarrows:
		one.Message = "this change takes permissions from " + what + ", so its next steps and its cleanup can fail"
	default:
		one.Message = what + " keeps running"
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
	switch {
	case isRunbook && a.removesOwner(e):
		work.details += ", without its cleanup steps"
		work.Remedy = "to run them first: fleet runbook stop " + e.ID[:shortID]
	case !a.revokesStarter(e):
		if !isRunbook || !narrowed(a.before, a.after, e, a.now) {
			return nil
		}
		work.Effect = fleet.EffectNarrows
		work.Remedy = "wait for it, or stop it first: fleet runbook stop " + e.ID[:shortID]

	// In the remaining cases, the run's starter is revoked.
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
	switch e := a.before.Execution(c.Execution); {
	case e != nil: // the command belongs to a run, so the outermost run decides
		root := &e.Execution
		for parent := range a.before.Lineage(root) {
			root = parent
		}
		if !a.removesOwner(root) && !a.revokesStarter(root) {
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
	}
}

// effectOnSession returns nil unless the session was permitted, and no longer is.
func (a accessChange) effectOnSession(c *fleet.Command) *affectedWork {
	_, errBefore := recordings.SessionTerms(a.before, c, a.now)
	_, errAfter := recordings.SessionTerms(a.after, c, a.now)
	if errBefore != nil || errAfter == nil {
		return nil
	}

	host := a.before.Host(c.Targets[0])
	details := fmt.Sprintf(" of %s as %s on %s", c.Operator, policy.Account(c.RunAs), host.Name)
	if recordings.Revoked(errAfter) {
		details += ", and kills what it started"
	}
	return &affectedWork{
		Consequence: fleet.Consequence{Type: "session", Name: string(c.ID), Effect: fleet.EffectEnds},
		details:     details,
	}
}

// narrowed reports whether a run loses a permission or a host, or its access expires at once.
func narrowed(before, after state.View, e *fleet.Execution, now int64) bool {
	had, err := before.ExecutionOwner(e, now)
	if err != nil {
		return false
	}
	has, err := after.ExecutionOwner(e, now)
	if err != nil {
		return true
	}
	if has.Over(now) && !had.Over(now) {
		return true
	}

	may := policy.Of(has)
	if _, lacks := may.Lacks(policy.Of(had)); lacks {
		return true
	}

	reaches := func(host *policy.Host) bool {
		return slices.ContainsFunc(may.Grants(), func(g policy.Grant) bool { return g.Operation == policy.SendCommand && g.Covers(*host) })
	}
	return slices.ContainsFunc(after.Nodes(), func(n *fleet.Node) bool {
		old := before.Node(n.ID)
		relabeled := old != nil && !maps.Equal(old.Labels, n.Labels)
		return relabeled && reaches(before.Host(n.ID)) && !reaches(after.Host(n.ID))
	})
}

// Created returns what a person has set up that still exists in after, and that does not depend on them.
func Created(before, after state.View, person fleet.OperatorName, now int64) (all []fleet.Consequence) {
	add := func(typ, name, remedy, format string, args ...any) {
		message := fmt.Sprintf(format, args...)
		all = append(all, fleet.Consequence{Type: typ, Name: name, Effect: fleet.EffectRemains, Message: message, Remedy: remedy})
	}

	verbs := appointedBy(before, person)
	for _, name := range slices.Sorted(maps.Keys(verbs)) {
		if o := after.Operator(name); o != nil && !o.Over(now) {
			noun := fleet.WhoOperator
			if o.Service() {
				noun = fleet.WhoService
			}
			remedy := "to remove it: fleet operator rm " + string(name)
			add(noun, string(name), remedy, "%s %s, which %s %s, keeps its access: %s", noun, name, person, verbs[name], held(o))
		}
	}

	for _, l := range after.Leases() {
		if l.Creator == "" || !after.LeaseInUse(l, now) { // only a service account's lease has a creator
			continue
		}
		if l.Creator == person || signer(l.Proof) == person {
			remedy := "they may know its key; to end it: fleet revoke " + string(l.Name)
			add("lease", string(l.Name), remedy,
				"lease %s of service account %s, which %s issued or renewed, keeps its access: %s", l.Name, l.Parent, person, held(l.Holder()))
		}
	}

	for _, t := range definition.Types {
		var names []string
		for _, d := range after.Definitions(t.Name, "", "", 0) {
			v := d.Newest()
			needsOwner := (t.Owned && t.Name != fleet.RunbookType) || t.Name == fleet.GrantType
			stops := needsOwner && state.OwnerName(v) == person // without its owner, it has no effect
			if v.Removed || stops {
				continue
			}
			if r := after.DefineRequest(v.Index); r != nil && before.PersonOf(r.Proof) == person {
				names = append(names, d.Name)
			}
		}
		if len(names) > 0 {
			remedy := fmt.Sprintf("to review their changes: fleet audit ls --operator %s --action %s", person, t.Operation())
			add(t.Noun, fleet.FewOf(names), remedy, "%s last changed %s %s", person, t.Noun, fleet.FewOf(names))
		}
	}

	var targets []string
	for _, t := range after.SavedTargets() {
		if t.Operator == person {
			targets = append(targets, string(t.Name))
		}
	}
	if len(targets) > 0 {
		add("target", fleet.FewOf(targets), "to review them: fleet target ls", "%s last changed target %s", person, fleet.FewOf(targets))
	}

	if hosts := nodeset.Fold(visitedHosts(before, person)); hosts != "" {
		remedy := fmt.Sprintf("to list the sessions: fleet audit ls --operator %s --kind session", person)
		add("host", hosts, remedy,
			"%s had earlier sessions on %s; any processes that those left behind, such as tmux, keep running", person, hosts)
	}
	return all
}

// visitedHosts returns the hosts of a person's ended sessions that are still stored.
func visitedHosts(v state.View, person fleet.OperatorName) []string {
	open := map[fleet.CommandID]bool{}
	for _, c := range v.OpenCommands() {
		open[c.ID] = true
	}
	var since int64 // an earlier operator may have had the name
	if o := v.Operator(person); o != nil {
		since = o.Created
	}

	hosts := map[string]bool{}
	for _, c := range v.Commands(0, "") {
		endedSession := c.DocumentName == entry.SessionDocument && !open[c.ID]
		if !endedSession || c.Created < since {
			continue
		}
		if v.CommandPerson(c) == person && v.Host(c.Targets[0]) != nil {
			hosts[v.Host(c.Targets[0]).Name] = true
		}
	}
	return slices.Collect(maps.Keys(hosts))
}

// appointedBy returns what a person did to each current operator: "created" or "changed".
func appointedBy(v state.View, person fleet.OperatorName) map[fleet.OperatorName]string {
	verbs := map[fleet.OperatorName]string{}
	for _, a := range v.Appointments() {
		var name string
		if req, err := entry.ParseCreateOperator(a.Request); a.Kind == entry.KindCreateOperator && err == nil {
			name = req.Name
		} else if req, err := entry.ParsePutOperator(a.Request); a.Kind == entry.KindPutOperator && err == nil {
			name = req.Name
		}

		switch o := v.Operator(fleet.OperatorName(name)); {
		case o == nil || o.Created > a.Stamp: // the operator was removed, or the name was reused
		case signer(a.Proof) != person || verbs[o.Name] != "": // only the person's first action counts
		case o.Created == a.Stamp:
			verbs[o.Name] = "created"
		default:
			verbs[o.Name] = "changed"
		}
	}
	return verbs
}

func signer(proof []byte) fleet.OperatorName {
	if p, err := identity.ParseProof(proof); err == nil {
		return p.Operator
	}
	return ""
}

// held describes an operator's roles or permissions.
func held(o *fleet.Operator) string {
	switch {
	case slices.Contains(o.May, policy.All):
		return "all permissions"
	case len(o.Roles) > 0:
		return "role " + strings.Join(o.Roles, ", ")
	}
	return strings.Join(o.May, ", ")
}
