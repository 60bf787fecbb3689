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
	revoked := func(kind entry.Kind, object string) bool {
		_, was := before.Sponsor(kind, object, now)
		_, is := after.Sponsor(kind, object, now)
		return was == nil && is != nil
	}
	losesOwner := func(e *fleet.Execution) bool {
		return before.Operator(e.Owner) != nil && after.Operator(e.Owner) == nil
	}

	add := func(visible bool, one fleet.Consequence, details string) {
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
		all = append(all, one)
	}

	for _, e := range before.OpenExecutions() {
		one := fleet.Consequence{Type: "run", Name: e.ID, Effect: fleet.EffectEnds}
		details := " of " + state.DefinitionNoun(e.Type) + " " + e.Name
		isRunbook := e.Type == fleet.RunbookType
		switch {
		case e.Parent() != "":
			continue
		case isRunbook && losesOwner(&e.Execution):
			details += ", without its cleanup steps"
			one.Remedy = "to run them first: fleet runbook stop " + e.ID[:8]
		case !revoked(entry.KindSignal, state.SignalObject(e.ID, fleet.SignalStart)):
			if !isRunbook || !narrowed(before, after, &e.Execution, now) {
				continue
			}
			one.Effect = fleet.EffectNarrows
			one.Remedy = "wait for it, or stop it first: fleet runbook stop " + e.ID[:8]

		// In the remaining cases, the run's starter is revoked.
		case e.Type == fleet.AccessType:
			one.Type = "request"
			details = " for role " + e.Role
		case e.Type == fleet.RolloutType:
			one.Type = "rollout"
			details = ""
		case e.Personal():
			details += ", without its cleanup steps"
			one.Remedy = "to run them first: fleet runbook stop " + e.ID[:8]
		case losesOwner(&e.Execution):
			details += ", because its owner is removed"
		default:
			one.Effect = fleet.EffectContinues
			one.Remedy = "to stop it: fleet " + state.DefinitionNoun(e.Type) + " stop " + e.ID[:8]
			if e.Type == fleet.AssociationType {
				one.Remedy = "to stop it: fleet state pause " + e.Name
			}
		}
		add(sees.Execution(&e.Execution), one, details)
	}

	for _, c := range before.OpenCommands() {
		one := fleet.Consequence{
			Type:   "command",
			Name:   string(c.ID),
			Effect: fleet.EffectContinues,
			Remedy: "to stop it: fleet command cancel " + string(c.ID),
		}
		details := " (" + c.DocumentName + ")"
		switch e := before.Execution(c.Execution); {
		case e != nil:
			root := &e.Execution
			for parent := range before.Lineage(root) {
				root = parent
			}
			if !losesOwner(root) && !revoked(entry.KindSignal, state.SignalObject(root.ID, fleet.SignalStart)) {
				continue
			}
		case c.DocumentName == entry.SessionDocument && before.Host(c.Targets[0]) != nil:
			_, was := recordings.SessionTerms(before, c, now)
			_, is := recordings.SessionTerms(after, c, now)
			if was != nil || is == nil {
				continue
			}
			one.Type = "session"
			one.Effect = fleet.EffectEnds
			one.Remedy = ""
			details = fmt.Sprintf(" of %s as %s on %s", c.Operator, policy.Account(c.RunAs), before.Host(c.Targets[0]).Name)
			if recordings.Revoked(is) {
				details += ", and kills what it started"
			}
		case !revoked(entry.KindSendCommand, string(c.ID)):
			continue
		}
		add(sees.Command(c), one, details)
	}
	return all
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
			add(noun, string(name), "to remove it: fleet operator rm "+string(name),
				"%s %s, which %s %s, keeps its access: %s", noun, name, person, verbs[name], held(o))
		}
	}

	for _, l := range after.Leases() {
		if l.Creator != "" && after.LeaseInUse(l, now) && (l.Creator == person || signer(l.Proof) == person) {
			add("lease", string(l.Name), "they may know its key; to end it: fleet revoke "+string(l.Name),
				"lease %s of service account %s, which %s issued or renewed, keeps its access: %s", l.Name, l.Parent, person, held(l.Holder()))
		}
	}

	for _, t := range definition.Types {
		var names []string
		for _, d := range after.Definitions(t.Name, "", "", 0) {
			v := d.Newest()
			needsOwner := (t.Owned && t.Name != fleet.RunbookType) || t.Name == fleet.GrantType
			stops := needsOwner && state.OwnerName(v) == person
			if v.Removed || stops {
				continue
			}
			if r := after.DefineRequest(v.Index); r != nil && before.PersonOf(r.Proof) == person {
				names = append(names, d.Name)
			}
		}
		if len(names) > 0 {
			add(t.Noun, fleet.FewOf(names), fmt.Sprintf("to review their changes: fleet audit ls --operator %s --action %s", person, t.Operation()),
				"%s last changed %s %s", person, t.Noun, fleet.FewOf(names))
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
		add("host", hosts, fmt.Sprintf("to list the sessions: fleet audit ls --operator %s --kind session", person),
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
		case signer(a.Proof) != person || verbs[o.Name] != "":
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

func held(o *fleet.Operator) string {
	switch {
	case slices.Contains(o.May, policy.All):
		return "all permissions"
	case len(o.Roles) > 0:
		return "role " + strings.Join(o.Roles, ", ")
	}
	return strings.Join(o.May, ", ")
}
