package statemanager

// A run can read parameters through the host's grants: with the function param in a template, or with
// "fleet param" in a script. A new value of those starts no rollout. So the run's result lists the
// versions that it has read, and the voters compare them with the current ones.

import (
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/verdict"
)

const reasonTooManyReads = "it read too many parameters to check all of them for new values"

// reads are the parameter versions that a run has read. They fit into one value of the inventory.
type reads struct {
	Versions   []string `msgpack:"v,omitempty"` // sorted, from verdict.Read.String
	Incomplete bool     `msgpack:"i,omitempty"` // some did not fit
}

func (r reads) String() string { return strings.Join(r.Versions, " ") }

// with returns the union of r and other.
func (r reads) with(other reads) reads {
	all := slices.Concat(r.Versions, other.Versions)
	slices.Sort(all)
	union := reads{Versions: slices.Compact(all), Incomplete: r.Incomplete || other.Incomplete}

	for len(union.String()) > inventoryspec.MaxText {
		union.Versions = union.Versions[:len(union.Versions)-1]
		union.Incomplete = true
	}
	return union
}

// NoteRead records that a command or local run has read a parameter. It ignores those that are not
// runs of an association.
func (rec *Reconciler) NoteRead(id fleet.CommandID, read verdict.Read) {
	name, _ := rec.findRun(id)

	rec.mu.Lock()
	defer rec.mu.Unlock()
	if running := rec.busy[name]; running != nil {
		running.reads = running.reads.with(reads{Versions: []string{read.String()}})
	}
}

// addReadsLocked adds what the association's current run has read since this agent started.
func (rec *Reconciler) addReadsLocked(name string, r *run) {
	if running := rec.busy[name]; running != nil {
		r.Reads = r.Reads.with(running.reads)
	}
}
