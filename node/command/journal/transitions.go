package journal

// This file converts between the journal's records and its entries in memory. A command's records
// normally come in the order accepted, started, spawned, finished, acknowledged. The same rules apply
// to a new record and to one that is read from disk. A kindMarks record belongs to no command: it
// holds the journal's start time and the latest expiry of any dropped entry.

import (
	"fmt"
	"slices"

	"fleet/node/fleet"
)

// check returns an error if r is not valid in the journal's current state.
func (j *Journal) check(r record) error {
	if r.Kind == kindMarks {
		originChanged := j.origin != 0 && r.Origin != j.origin
		if r.Origin < 0 || originChanged || r.Expired < j.expired {
			return fmt.Errorf("inconsistent journal start time %d or compaction watermark %d", r.Origin, r.Expired)
		}
		return nil
	}

	if _, err := fleet.ParseCommandID(string(r.Command)); err != nil {
		return err
	}
	e := j.entries[r.key()]
	switch r.Kind {
	case kindAccepted, kindRefused:
		needsResult := r.Kind == kindRefused
		hasResult := r.Finished != nil
		if r.Accepted == nil || needsResult != hasResult {
			return fmt.Errorf("record of kind %d has missing or unexpected fields", r.Kind)
		}
		if e != nil {
			return fmt.Errorf("%s is accepted twice", r.key())
		}
		return nil
	case kindStarted, kindSpawned, kindFinished, kindAcknowledged, kindCancelled:
		// These continue an entry, and are checked below.
	default:
		return fmt.Errorf("unknown record kind %d", r.Kind)
	}

	if e == nil {
		return fmt.Errorf("%s was never accepted", r.key())
	}
	if !r.canFollow(e) {
		return fmt.Errorf("%s: record of kind %d is out of order", r.key(), r.Kind)
	}
	return nil
}

// canFollow reports whether r is complete and is a valid next record for an accepted command.
func (r record) canFollow(e *Entry) bool {
	runnable := e.Finished == nil && e.Cancel == nil
	switch r.Kind {
	case kindStarted:
		return runnable
	case kindCancelled:
		return len(r.Cancel) > 0 && runnable
	case kindSpawned:
		return r.Spawned != nil && e.Starts > 0 && runnable
	case kindFinished:
		return r.Finished != nil && e.Finished == nil
	case kindAcknowledged:
		return r.Index > 0 && e.Finished != nil && e.Acknowledged == 0
	}
	return false
}

// apply updates the in-memory state with a checked record. It replaces slices and pointers
// instead of modifying them, so entries already returned do not change.
func (j *Journal) apply(r record) {
	if r.Kind == kindMarks {
		j.origin = r.Origin
		j.expired = r.Expired
		return
	}

	k := r.key()
	if r.Accepted != nil {
		a := r.Accepted
		j.entries[k] = &Entry{Key: k, Accepted: Accepted{
			Ticket:       a.Ticket,
			Index:        a.Index,
			DocumentName: a.DocumentName,
			Document:     a.Document,
			Parameters:   a.Parameters,
			Created:      a.Created,
			Expires:      a.Expires,
			At:           r.At,
			By:           fleet.NodeID(a.By),
		}}
		j.order = append(j.order, k)
	}

	e := j.entries[k]
	switch r.Kind {
	case kindStarted:
		e.Starts++
		e.Started = r.At
		e.StartBy = r.StartBy
		e.Spawned = nil
	case kindSpawned:
		e.Spawned = append(slices.Clip(e.Spawned), *r.Spawned)
	case kindCancelled:
		e.Cancel = r.Cancel
	case kindFinished, kindRefused:
		e.Finished = &Finished{Result: r.Finished.Result, Detail: r.Finished.Detail, Blobs: r.Finished.Blobs, At: r.At}
		e.Document = nil
		e.Parameters = nil
		e.Cancel = nil
	case kindAcknowledged:
		e.Acknowledged = r.Index
		f := *e.Finished
		f.Detail = nil
		e.Finished = &f
	}
}

// snapshot encodes the journal's state, minus the entries in without, as a minimal file with
// no header. The file is synced before it is renamed into place, so each record marks all
// earlier ones as durable. A trailing kindMarks record does this for the last entry.
func (j *Journal) snapshot(expired int64, without map[Key]bool) []byte {
	var b []byte
	add := func(r record) {
		r.Durable = int64(len(header) + len(b))
		b = append(b, encode(r)...)
	}

	add(record{Kind: kindMarks, Origin: j.origin, Expired: expired})
	for _, k := range j.order {
		if without[k] {
			continue
		}
		e := j.entries[k]
		add(record{Kind: kindAccepted, At: e.At, Accepted: acceptedRecord(e.Accepted)}.withKey(k))
		for range e.Starts {
			add(record{Kind: kindStarted, At: e.Started, StartBy: e.StartBy}.withKey(k))
		}
		for _, s := range e.Spawned {
			add(record{Kind: kindSpawned, Spawned: &s}.withKey(k))
		}
		if e.Cancel != nil {
			add(record{Kind: kindCancelled, Cancel: e.Cancel}.withKey(k))
		}
		if e.Finished != nil {
			add(record{Kind: kindFinished, At: e.Finished.At, Finished: finishedRecord(*e.Finished)}.withKey(k))
		}
		if e.Acknowledged != 0 {
			add(record{Kind: kindAcknowledged, Index: e.Acknowledged}.withKey(k))
		}
	}
	add(record{Kind: kindMarks, Origin: j.origin, Expired: expired})
	return b
}
