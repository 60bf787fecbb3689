package raftfsm

import (
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// markRelabeled marks the associations that a change has replaced, if it has also written labels. See
// state.View.Relabeled.
func (s *step) markRelabeled(written []writtenID) {
	isLabels := func(id writtenID) bool {
		return id.typ == entry.KindAddTags.Operation() || id.typ == entry.KindRemoveTags.Operation()
	}
	if s.Features() < relabeledLevel || !slices.ContainsFunc(written, isLabels) {
		return
	}

	head := s.Audit()
	for _, mark := range s.Conditions(state.RelabeledPrefix) {
		name := strings.TrimPrefix(mark.Key, state.RelabeledPrefix)
		if s.Relabeled(name) == nil || s.Newest(fleet.AssociationType, name) == nil {
			s.setCondition(&head, &entry.Note{Condition: mark.Key}) // without a value, it is deleted
		}
	}

	for _, d := range s.DefinitionsOfType(fleet.AssociationType) {
		if s.replacesRevision(d, written) {
			s.setCondition(&head, &entry.Note{Condition: state.RelabeledPrefix + d.Name, Value: s.RelabeledValue(d.Name, s.index)})
		}
	}
	s.PutAudit(head)
}

// replacesRevision reports whether a change has written an association that hosts apply or are trying,
// or has changed a definition that such a revision uses.
func (s *step) replacesRevision(d *fleet.Definition, written []writtenID) bool {
	if d.Newest().Removed {
		return false
	}

	isReplaced := func(use fleet.ExecutionUse) bool {
		if !slices.Contains(written, writtenID{use.Type, use.Name}) {
			return false
		}
		current, err := s.FindVersion(use.Type, use.Name, use.Selector)
		return err == nil && !use.Is(current)
	}

	rollouts := s.Rollouts(d.Name)
	for _, rollout := range []*state.Execution{rollouts.Active, rollouts.Open} {
		if rollout != nil && (d.Newest().Index == s.index || slices.ContainsFunc(rollout.Uses, isReplaced)) {
			return true
		}
	}
	return false
}
