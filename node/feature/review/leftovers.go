package review

// Revoking a person's access does not undo what they have set up. This file lists what remains, so that an
// administrator can review it: the operators that they created, the leases (temporary credentials) that they
// issued, the definitions and targets that they last changed, and the hosts on which they had sessions.
// before and after are the fleet's state without and with the revocation.

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/spec/definition"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// ListLeftovers returns what a person has set up that still exists in after, and that does not depend on them.
func ListLeftovers(before, after state.View, person fleet.OperatorName, now int64) []fleet.Consequence {
	change := accessChange{before: before, after: after, now: now}
	all := change.remainingOperators(person)
	all = append(all, change.remainingLeases(person)...)
	all = append(all, change.remainingDefinitions(person)...)

	var targets []string
	for _, t := range after.SavedTargets() {
		if t.Operator == person {
			targets = append(targets, string(t.Name))
		}
	}
	if len(targets) > 0 {
		message := fmt.Sprintf("%s last changed target %s", person, fleet.FewOf(targets))
		all = append(all, leftover("target", fleet.FewOf(targets), message, "to review them: fleet target ls"))
	}

	if hosts := nodeset.Fold(visitedHosts(before, person)); hosts != "" {
		message := fmt.Sprintf("%s had earlier sessions on %s; any processes that those left behind, such as tmux, keep running", person, hosts)
		remedy := fmt.Sprintf("to list the sessions: fleet audit ls --operator %s --kind session", person)
		all = append(all, leftover("host", hosts, message, remedy))
	}
	return all
}

func leftover(typ, name, message, remedy string) fleet.Consequence {
	return fleet.Consequence{Type: typ, Name: name, Effect: fleet.EffectRemains, Message: message, Remedy: remedy}
}

// remainingOperators returns the unexpired operators and service accounts that a person created or changed.
func (a accessChange) remainingOperators(person fleet.OperatorName) (all []fleet.Consequence) {
	verbs := appointedBy(a.before, person)
	for _, name := range slices.Sorted(maps.Keys(verbs)) {
		o := a.after.Operator(name)
		if o == nil || o.Over(a.now) {
			continue
		}

		noun := fleet.WhoOperator
		if o.Service() {
			noun = fleet.WhoService
		}
		message := fmt.Sprintf("%s %s, which %s %s, keeps its access: %s", noun, name, person, verbs[name], describeAccess(o))
		remedy := "to remove it: fleet operator rm " + string(name)
		all = append(all, leftover(noun, string(name), message, remedy))
	}
	return all
}

// appointedBy returns what a person did to each current operator: "created" or "changed". It reads the
// appointments, which are the signed requests that created and changed operators.
func appointedBy(v state.View, person fleet.OperatorName) map[fleet.OperatorName]string {
	verbs := map[fleet.OperatorName]string{}
	for _, a := range v.Appointments() {
		var name string
		switch a.Kind {
		case entry.KindCreateOperator:
			if req, err := entry.ParseCreateOperator(a.Request); err == nil {
				name = req.Name
			}
		case entry.KindPutOperator:
			if req, err := entry.ParsePutOperator(a.Request); err == nil {
				name = req.Name
			}
		}

		o := v.Operator(fleet.OperatorName(name))
		if o == nil || o.Created > a.Stamp {
			continue // the operator was removed, or the name was reused
		}
		if signer(a.Proof) != person || verbs[o.Name] != "" {
			continue // only the person's first action counts
		}

		if o.Created == a.Stamp {
			verbs[o.Name] = "created"
		} else {
			verbs[o.Name] = "changed"
		}
	}
	return verbs
}

// remainingLeases returns the leases of service accounts that a person issued or renewed.
func (a accessChange) remainingLeases(person fleet.OperatorName) (all []fleet.Consequence) {
	for _, l := range a.after.Leases() {
		if l.Creator == "" || !a.after.LeaseInUse(l, a.now) { // only a service account's lease has a creator
			continue
		}
		if l.Creator == person || signer(l.Proof) == person {
			message := fmt.Sprintf("lease %s of service account %s, which %s issued or renewed, keeps its access: %s",
				l.Name, l.Parent, person, describeAccess(l.Holder()))
			remedy := "they may know its key; to end it: fleet revoke " + string(l.Name)
			all = append(all, leftover("lease", string(l.Name), message, remedy))
		}
	}
	return all
}

// remainingDefinitions returns, by type, the definitions whose newest version a person wrote.
func (a accessChange) remainingDefinitions(person fleet.OperatorName) (all []fleet.Consequence) {
	for _, typ := range definition.Types {
		// A definition of such a type has no effect once its owner is revoked.
		needsOwner := (typ.Owned && typ.Name != fleet.RunbookType) || typ.Name == fleet.GrantType

		var names []string
		for _, d := range a.after.DefinitionsOfType(typ.Name) {
			newest := d.Newest()
			losesOwner := needsOwner && state.OwnerName(newest) == person
			if newest.Removed || losesOwner {
				continue
			}
			request := a.after.DefineRequest(newest.Index)
			if request != nil && a.before.PersonOf(request.Proof) == person {
				names = append(names, d.Name)
			}
		}

		if len(names) > 0 {
			message := fmt.Sprintf("%s last changed %s %s", person, typ.Noun, fleet.FewOf(names))
			remedy := fmt.Sprintf("to review their changes: fleet audit ls --operator %s --action %s", person, typ.Operation())
			all = append(all, leftover(typ.Noun, fleet.FewOf(names), message, remedy))
		}
	}
	return all
}

// visitedHosts returns the hosts of a person's ended sessions that are still stored, and whose
// processes can outlast the person's access.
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
	for _, c := range v.AllCommands() {
		endedSession := c.DocumentName == entry.SessionDocument && !open[c.ID]
		if !endedSession || c.Created < since {
			continue
		}

		// Hosts kill the processes of a personal account. Only a group such as sudo lets it start others.
		confined := c.Personal != nil && len(c.Personal.Groups) == 0
		if confined {
			continue
		}
		if v.CommandPerson(c) == person && v.Host(c.Targets[0]) != nil {
			hosts[v.Host(c.Targets[0]).Name] = true
		}
	}
	return slices.Collect(maps.Keys(hosts))
}

func signer(proof []byte) fleet.OperatorName {
	if p, err := identity.ParseProof(proof); err == nil {
		return p.Operator
	}
	return ""
}

// describeAccess describes an operator's roles or permissions.
func describeAccess(o *fleet.Operator) string {
	switch {
	case slices.Contains(o.May, policy.All):
		return "all permissions"
	case len(o.Roles) > 0:
		return "role " + strings.Join(o.Roles, ", ")
	}
	return strings.Join(o.May, ", ")
}
