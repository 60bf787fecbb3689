package engine

// This file has the state of one derivation. Each type embeds the one above it, and adds the state and
// the methods of one kind of execution:
//
//	run                     what all kinds share: the record, its owner, hosts, commands and child runs
//	├── taskRun             tasks in order of priority, with canaries and rounds; enough for an ad hoc rollout
//	│   ├── windowRun       starts by a maintenance window's schedule
//	│   └── associationRun  rolls out a revision of an association, and activates it
//	└── runbookRun          steps with values, branches, loops and locks
//
// Code that gets an execution of unknown kind starts from an anyRun.

import (
	"fleet/node/fleet"
	"fleet/node/spec/runbook"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// run is one derivation. Its methods read the state and modify e, which becomes the next record.
type run struct {
	state.View
	in Input
	e  fleet.Execution

	owner  *fleet.Operator // nil if the owner was removed
	broken error           // why no further step can start

	// These determine how a command is built.
	association *fleet.Association   // nil unless the command applies one
	uses        []fleet.ExecutionUse // definitions read by the last call to bind
	pins        []fleet.ExecutionUse // if not nil, bind reads only these
	held        []fleet.ExecutionUse // the earlier values that a rotation keeps; see rotation.go
	resolve     resolver             // if not nil, it replaces View.FindVersion

	// When validating a request, these replace the stored signal and its signer.
	signal  *entry.SignalV1
	starter *fleet.Operator

	unapproved *fleet.Operator // the requester's permissions without the requested role

	// These are results besides e.
	command *entry.DerivedCommand // command sent by a newly added step
	offline []uint32              // indexes of the targets of command that the leader reports offline
	effect  *entry.DerivedEffect  // the label change, lease or parameter that the record carries
	retry   error                 // why nothing can be derived yet
}

// A resolver returns the version for a reference, and the selector with which it found it.
type resolver func(typ, name, selector string) (_ *fleet.DefinitionVersion, resolved string, _ error)

type taskRun struct {
	*run
	window *fleet.Window // has the tasks; nil if their definition was deleted
}

type windowRun struct{ *taskRun }

type associationRun struct {
	*taskRun
	onSchedule bool // the rollout that is being started is a scheduled run, not that of a change
}

func (r *taskRun) asWindow() *windowRun           { return &windowRun{r} }
func (r *taskRun) asAssociation() *associationRun { return &associationRun{taskRun: r} }

func newAssociationRun(shared *run) *associationRun { return (&taskRun{run: shared}).asAssociation() }

// runbookRun must be made by newRunbookRun, or its references would not be pinned.
type runbookRun struct {
	*run
	book   *runbook.Runbook         // nil until it is loaded, and if the runbook no longer exists
	source *fleet.DefinitionVersion // the stored version of book
	sample bool                     // this run is a placeholder for a step's future child runs

	coveredBy string // see TriggerDue
}

func newRunbookRun(shared *run) *runbookRun {
	r := &runbookRun{run: shared}
	shared.resolve = r.resolveVersion
	return r
}

// withBook sets the runbook of a derivation that has no stored execution to load it from.
func (r *runbookRun) withBook(book *runbook.Runbook, source *fleet.DefinitionVersion) *runbookRun {
	r.book, r.source = book, source
	return r
}

// anyRun passes the work on according to the type of its execution. Its three parts share one run.
type anyRun struct {
	*run
	*taskRun
	*runbookRun
}

func newAnyRun(shared *run) *anyRun {
	return &anyRun{run: shared, taskRun: &taskRun{run: shared}, runbookRun: newRunbookRun(shared)}
}
