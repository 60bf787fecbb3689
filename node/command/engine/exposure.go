package engine

// A window, association or runbook runs with its owner's permissions, but may use the latest
// version of a document, parameter or baseline, which is called following it. Anyone who can edit
// that definition then influences what runs as the owner. This file lists those dependencies,
// while an outlook examines the work. No signed record depends on it.

import (
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/policy"
	"fleet/node/spec/runbook"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// An Exposure is a command that stored work sends with its owner's permissions.
type Exposure struct {
	Reach   Reach  // the hosts that it can run on
	Account string // empty if it depends on the run

	// Follows lists the definitions whose editors decide what the command does. An empty name
	// stands for all of a type.
	Follows []fleet.ExecutionUse
}

// Exposures returns the commands of a version of a window, association or runbook. A step whose
// hosts depend on the run can reach all hosts of the owner.
func Exposures(v state.View, d *fleet.Definition, version *fleet.DefinitionVersion, in Input) []Exposure {
	o := &outlook{of: d, exposing: true}
	o.examine(v, version, in)
	return o.exposures
}

// expose adds the command that r has just bound.
func (o *outlook) expose(r *run, b *bound, reach Reach, followsDocuments bool) {
	if !o.exposing {
		return
	}

	// r.uses has the definitions that the command reads. Editing a document changes what runs only
	// if neither the work nor the owner's roles pin it.
	follows := slices.DeleteFunc(slices.Clone(r.uses), func(u fleet.ExecutionUse) bool {
		return u.Type == entry.DocumentType && (!followsDocuments || !r.runsAnyDocument())
	})
	if b.installs && commandbuild.NeedsBaselines(b.req) {
		follows = append(follows, fleet.ExecutionUse{Type: "Baseline"})
	}
	o.exposures = append(o.exposures, Exposure{Reach: reach, Account: b.need.Account, Follows: follows})
}

// exposeStep adds a step. Its command and reach are nil if they depend on the run.
func (o *outlook) exposeStep(r *runbookRun, s *runbook.Step, command *bound, reach Reach, scope runbook.Scope) {
	if !o.exposing || !s.SendsCommand() {
		return
	}

	// If the hosts are unknown, assume those of the calling task, or else all of the owner's.
	if reach == nil {
		reach = o.taskHosts
	}
	if reach == nil {
		reach = r.ownersHosts()
	}
	if command != nil {
		o.expose(r.run, command, reach, r.book.FollowDocuments)
		return
	}

	// The command is unknown, but the name of its document may not be.
	e := Exposure{Reach: reach}
	if s.Action == runbook.ActionCommand && r.book.FollowDocuments && r.runsAnyDocument() {
		name, _ := fleet.CutSelector(s.Reference(scope).Name)
		e.Follows = []fleet.ExecutionUse{{Type: entry.DocumentType, Name: name}}
	}
	o.exposures = append(o.exposures, e)
}

// exposeRunbook adds a runbook that is not pinned. Its editors can add steps for any host.
func (o *outlook) exposeRunbook(r *run, reference string, followed bool) {
	if !o.exposing || !followed {
		return
	}
	name, _ := fleet.CutSelector(reference)
	o.exposures = append(o.exposures, Exposure{
		Reach:   r.ownersHosts(),
		Follows: []fleet.ExecutionUse{{Type: fleet.RunbookType, Name: name}},
	})
}

// runsAnyDocument is false if the owner's roles pin their documents, so that an edit only stops the work.
func (r *run) runsAnyDocument() bool {
	return policy.Of(r.owner).Allows(policy.Request{Operation: policy.SendCommand, Document: "*", Partial: true})
}

func (r *run) ownersHosts() Reach {
	permitted := r.permittedHostFilter(anyCommand)
	return func(n *fleet.Node) Standing {
		if permitted(n) {
			return Covered
		}
		return Unmatched
	}
}
