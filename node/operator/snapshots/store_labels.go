package snapshots

// This file labels a snapshot while it is stored. A label is a second name that can move from one
// snapshot to another. The labels are checked before the upload, and moved after it.

import (
	"context"
	"fmt"
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
)

// CheckLabels fails if the caller could not move some labels to the snapshot once it is stored.
func (s *Storing) CheckLabels(labels []string) error {
	operation := definition.Of(fleet.SnapshotLabelType).Operation()
	for _, label := range labels {
		if label == s.Name {
			return fleet.Errorf(fleet.Invalid, "%s cannot be both the snapshot's name and its label", label)
		}
		if _, err := labelHolder(s.Earlier, label); err != nil {
			return err
		}
		if err := s.may.Check(policy.Request{Operation: operation, Name: label}); err != nil {
			return err
		}
	}
	return nil
}

// MoveLabels moves labels to the snapshot after Finish. It returns a line for each change, and adds
// the warnings to s.Notes.
func (s *Storing) MoveLabels(ctx context.Context, labels []string) ([]string, error) {
	if len(labels) == 0 {
		return nil, nil
	}

	const remove = false
	lines, warnings, err := Label(ctx, s.api, s.Name, labels, remove, s.Now())
	if err != nil {
		return nil, fmt.Errorf("snapshot %s is stored, but cannot be labeled: %w", s.Name, err)
	}
	s.Notes = append(s.Notes, warnings...)

	s.Labels = append(s.Labels, labels...)
	slices.Sort(s.Labels)
	s.Labels = slices.Compact(s.Labels)
	return lines, nil
}
