package raftfsm

// A change is several requests for definitions and labels in one transaction, so no reader ever sees
// only some of them. Each request, called a part, is signed, authorized and audited as it would be on
// its own. A change holds no locks. Instead, its basis lists the versions that it relies on, so the
// later of two conflicting changes is rejected.
//
// The leader has the whole change before it proposes anything, so the client can disconnect at any
// time. The leader splits a large change into fragments, one per log entry, which the state collects
// until the last one arrives. If the leader fails before that, they have no effect, and the next
// change discards them.
//
// The premise is that the leader is trusted to keep the requests together, as it is trusted with
// their order. A compromised leader can omit a request, but cannot add or alter one.

import (
	"errors"
	"slices"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// applyChangeFragment collects a fragment, and applies the change if it is the last one.
func applyChangeFragment(s *step, e *entry.Change) (any, error) {
	if s.Features() < entry.Level7 {
		return nil, fleet.Errorf(fleet.Conflict, "a change requires feature level %d", entry.Level7)
	}
	s.setTime(e.Stamp)

	data, err := s.joinFragment(e)
	if err != nil {
		return nil, err
	}
	if len(data) < e.Size {
		s.PutPartialChange(&state.PartialChange{Digest: e.Digest, Data: data})
		return nil, nil
	}

	s.DeletePartialChange()
	if fleet.Sum(data) != e.Digest {
		return nil, fleet.Errorf(fleet.Invalid, "the change does not match its digest")
	}
	change, err := entry.ParseChange(data)
	if err != nil {
		return nil, err
	}
	return nil, s.applyChange(change)
}

// joinFragment returns a change up to the end of a fragment.
func (s *step) joinFragment(e *entry.Change) ([]byte, error) {
	if e.Offset == 0 {
		return e.Data, nil
	}

	start := s.PartialChange()
	if start == nil || start.Digest != e.Digest || len(start.Data) != e.Offset {
		// The kind Unavailable causes a retry, which starts with the first fragment.
		return nil, fleet.Errorf(fleet.Unavailable, "another change interrupted this one")
	}
	return slices.Concat(start.Data, e.Data), nil
}

// writtenID identifies what a part writes: a definition by its type and name, or labels by the
// operation and the host.
type writtenID struct{ typ, name string }

// partHandlers has the handlers for the kinds of entries that a change can contain.
var partHandlers = map[entry.Kind]handler{
	entry.KindDefine:     signedHandler(applyDefine, answerDefined),
	entry.KindAddTags:    signedHandler(addTags, answerNode),
	entry.KindRemoveTags: signedHandler(removeTags, answerNode),
}

// applyChange applies all parts of a change. An error aborts the transaction, which also undoes the
// earlier parts, so some checks can run after the writes.
func (s *step) applyChange(change *entry.ChangeV1) error {
	proof, err := change.FirstProof()
	if err != nil {
		return err
	}
	parts, err := change.Entries(s.stamp)
	if err != nil {
		return err
	}

	// Each signed request has a nonce, which is stored when it is applied. If that of the first part is
	// known, the change is a retry, and succeeds even if the basis has changed since. Its parts are
	// verified, but write nothing.
	isRetry := s.Nonce(proof.Key, proof.Nonce) != nil
	if !isRetry {
		if err := s.checkBasis(change.Basis); err != nil {
			return err
		}
	}

	var written []writtenID
	for _, part := range parts {
		ids, err := s.applyPart(part)
		if err != nil {
			return err
		}

		// Either all parts were applied before, or none.
		appliedBefore := len(ids) == 0
		if appliedBefore != isRetry {
			return fleet.CodeErrorf(fleet.Conflict, fleet.CodeNonceReused, "a part of this change was used in another request")
		}
		written = append(written, ids...)
	}

	s.retry = len(written) == 0

	if err := checkWrittenOnce(written); err != nil {
		return err
	}
	s.markRelabeled(written)
	return s.checkRollbacks(written, change.Basis)
}

// checkBasis rejects a change that was planned against another state.
func (s *step) checkBasis(basis fleet.ChangeBasis) error {
	for _, seen := range basis.Unchanged {
		if newest := s.Newest(seen.Type, seen.Name); newest == nil || newest.N != seen.Version {
			return seen.Outdated()
		}
	}

	// The totals detect a definition that was added after the client listed those of its type.
	checked := map[string]bool{} // limits the work to one pass over the definitions
	for _, total := range basis.Totals {
		if checked[total.Type] {
			return fleet.Errorf(fleet.Invalid, "the change has two totals for the type %.40s", total.Type)
		}
		checked[total.Type] = true

		if s.countDefinitions(total.Type) != total.Count {
			return fleet.ChangeOutdated("a definition of the type %.40s was added or removed", total.Type)
		}
	}
	return nil
}

func (s *step) countDefinitions(typ string) (n int) {
	s.EachDefinition(typ, "", func(d *fleet.Definition, _ fleet.Digest) {
		if !d.Newest().Removed {
			n++
		}
	})
	return n
}

// applyPart applies one request within the transaction of s, and returns the objects that it
// wrote. It returns none if the request was applied before.
func (s *step) applyPart(e entry.Body) (written []writtenID, _ error) {
	if err := e.Check(); err != nil {
		return nil, err
	}

	// A step has the signer and the audit details of a single request, so each part needs its own.
	// Clear it afterward: a stored row may keep it reachable, and with it the earlier states.
	part := &step{Txn: s.Txn, fleet: s.fleet, index: s.index, draft: s.draft}
	defer func() { *part = step{} }()

	handle := partHandlers[e.Kind()]
	answer, err := handle(part, e)
	if err != nil {
		return nil, err
	}
	if part.by == nil { // the handler sets the signer only if the request is new
		return nil, nil
	}

	// A part that changes roles gets a later timestamp, so that Restore can tell which requests came
	// before it. The following parts must continue from that time.
	s.stamp = part.stamp
	s.SetStamp(s.stamp)

	part.auditSignedEntry(e, answer, fleet.Activity{
		Kind:     fleet.AuditChange,
		Outcome:  fleet.OutcomeSuccess,
		Operator: part.by.Name,
		Parent:   part.by.Parent,
		Address:  e.(authority).Signed().Source,
	})
	part.addAuditOrigins(e)
	s.records = append(s.records, part.records...)

	define, isDefine := e.(*entry.Define)
	if !isDefine {
		return []writtenID{{e.Kind().Operation(), part.object}}, nil
	}
	for _, item := range part.request.(*entry.DefineV1).Items {
		written = append(written, writtenID{define.Type, item.Name})
	}
	return written, nil
}

// checkWrittenOnce rejects two parts for one object, because a log index must identify the version
// of a definition, and the request that proves a label.
func checkWrittenOnce(written []writtenID) error {
	seen := map[writtenID]bool{}
	for _, id := range written {
		if seen[id] {
			return fleet.Errorf(fleet.Invalid, "the change names %s %s twice", state.DefinitionNoun(id.typ), id.name)
		}
		seen[id] = true
	}
	return nil
}

// checkRollbacks rejects a change that has removed a definition that an association still uses. An
// association is a configuration that hosts enforce. If the rollout of its new version fails, they
// keep the previous one, and still need that version's documents and parameters.
//
// Only the associations that the change names count. Otherwise anyone who can read a parameter could
// use it in an association, and so keep its owner from removing it.
func (s *step) checkRollbacks(written []writtenID, basis fleet.ChangeBasis) error {
	named := slices.Clone(written)
	for _, seen := range basis.Unchanged {
		named = append(named, writtenID{seen.Type, seen.Name})
	}

	checked := map[string]bool{}
	for _, id := range named {
		if id.typ != fleet.AssociationType || checked[id.name] {
			continue
		}
		checked[id.name] = true

		for _, d := range s.RemovedUses(id.name) {
			removedByThisChange := d.Newest().Index == s.index
			if removedByThisChange {
				return fleet.ChangeOutdated("association %s still uses %s %s", id.name, state.DefinitionNoun(d.Type), d.Name)
			}
		}
	}
	return nil
}

// loadPartialChange needs no signature: the change is verified when its last fragment is applied.
func (r *restorer) loadPartialChange(row *state.PartialChange) error {
	if r.step.PartialChange() != nil {
		return errDuplicateRow
	}
	if r.step.Features() < entry.Level7 || len(row.Data) > entry.MaxChange {
		return errors.New("the partial change is too large, or the feature level does not support it")
	}
	r.step.PutPartialChange(row)
	return nil
}
