package review

// Revoking a person's access does not undo what they have set up. This file lists what remains, so that an
// administrator can review it: the operators that they created, the leases (temporary credentials) that they
// issued or approved, the definitions and targets that they last changed, and the hosts that they enrolled.
// processes.go adds what they left running. before and after are the fleet's state without and with the revocation.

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
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// ListLeftovers returns what a person or lease has set up that still exists in after, and that does not
// depend on them. It also returns what happens to their processes.
func ListLeftovers(before, after state.View, person fleet.OperatorName, now int64) []fleet.Consequence {
	change := accessChange{before: before, after: after, now: now}
	return slices.Concat(
		change.remainingOperators(person),
		change.remainingLeases(person),
		change.remainingApprovals(person),
		change.remainingDefinitions(person),
		change.remainingTargets(person),
		change.remainingHosts(person),
		change.processConsequences(person),
	)
}

// signedBy reports whether a person, or a lease of theirs, signed a proof. person can also name that lease.
func (a accessChange) signedBy(proof []byte, person fleet.OperatorName) bool {
	return a.before.PersonOf(proof) == person || signer(proof) == person
}

// namedSince returns the time before which a name may have belonged to an earlier operator.
func (a accessChange) namedSince(person fleet.OperatorName) int64 {
	if o := a.before.Operator(person); o != nil {
		return o.Created
	}
	return 0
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

// remainingApprovals returns the leases that a person approved for others. An approval cannot lapse
// once its request is granted.
func (a accessChange) remainingApprovals(person fleet.OperatorName) (all []fleet.Consequence) {
	const roleStep = 0 // the step at which the request for a role is answered
	isOwn := func(approval *state.Request) bool { return a.signedBy(approval.Proof, person) }

	for _, l := range a.after.Leases() {
		if l.Execution == "" || a.after.LeaseStatus(l, a.now) != fleet.LeaseActive {
			continue
		}
		approvals := a.after.RequestsBelow(entry.KindSignal, raftfsm.AnswerPrefix(l.Execution, fleet.SignalApprove, roleStep))
		if slices.ContainsFunc(approvals, isOwn) {
			message := fmt.Sprintf("lease %s of %s, which %s approved, keeps its access: %s", l.Name, l.Parent, person, describeAccess(l.Holder()))
			all = append(all, leftover("lease", string(l.Name), message, "to end it: fleet revoke "+string(l.Name)))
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
			if request != nil && a.signedBy(request.Proof, person) {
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

// remainingTargets returns the saved targets that a person last changed.
func (a accessChange) remainingTargets(person fleet.OperatorName) []fleet.Consequence {
	var names []string
	for _, t := range a.after.SavedTargets() {
		request := a.after.Request(entry.KindPutTarget, string(t.Name))
		if request != nil && a.signedBy(request.Proof, person) {
			names = append(names, string(t.Name))
		}
	}
	if len(names) == 0 {
		return nil
	}

	message := fmt.Sprintf("%s last changed target %s", person, fleet.FewOf(names))
	return []fleet.Consequence{leftover("target", fleet.FewOf(names), message, "to review them: fleet target ls")}
}

// remainingHosts returns the hosts that joined with a person's tokens. One of them could be the
// person's own machine, which can go on reading the secrets that are granted to its labels.
func (a accessChange) remainingHosts(person fleet.OperatorName) []fleet.Consequence {
	since := a.namedSince(person)
	var names []string
	for _, n := range a.after.Nodes() {
		request := a.after.Request(entry.KindCreateActivation, string(n.Activation)) // nil for the first host
		if request != nil && request.Stamp >= since && a.signedBy(request.Proof, person) {
			names = append(names, n.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}

	hosts := nodeset.Fold(names)
	message := fmt.Sprintf("hosts that joined with tokens from %s stay in the fleet: %s", person, hosts)
	return []fleet.Consequence{leftover("host", hosts, message, "to remove one that you do not recognize: fleet node rm NAME")}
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
