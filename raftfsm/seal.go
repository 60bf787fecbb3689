package raftfsm

import (
	"fmt"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// applySeal archives a finished command: it removes the invocation rows from the state if the
// proposer's history digest matches them. The rows are final, so a repeated Seal or a late
// result changes nothing.
func applySeal(s *step, e *entry.Seal) (any, error) {
	s.setTime(e.Stamp)
	c, err := s.command(e.Command, e.Attempt)
	if err != nil {
		return nil, err
	}

	switch {
	case c.History != nil && c.History.Digest == e.Digest:
		return c, nil
	case c.History != nil:
		return nil, fleet.Errorf(fleet.Conflict, "command %s is already archived with digest %s", c.ID, c.History.Digest)
	case c.Open() || s.Running(c.Execution): // its execution still needs the rows
		return nil, fleet.Errorf(fleet.Conflict, "command %s has not ended", c.ID)
	case s.stamp < c.Ended+int64(entry.SealedAfter):
		return nil, fleet.Errorf(fleet.Conflict, "cannot archive command %s yet: it ended at %s, less than %s ago",
			c.ID, formatTime(c.Ended), entry.SealedAfter)
	}

	history, err := historyOf(s.View, c)
	if err != nil {
		return nil, err
	}
	if history.Digest != e.Digest {
		return nil, fleet.Errorf(fleet.Conflict, "the history of command %s has digest %s, not %s", c.ID, history.Digest, e.Digest)
	}

	changed := *c
	changed.History = history
	changed.Index = s.index
	s.DeleteRows(c)
	s.PutCommand(&changed)
	return &changed, nil
}

// historyOf returns the history reference for a finished command whose rows are still in v.
func historyOf(v state.View, c *fleet.Command) (*fleet.History, error) {
	b := entry.EncodeHistory(c, v.Invocations(c.ID))
	if len(b) > entry.MaxHistory {
		return nil, fleet.Errorf(fleet.TooLarge, "the history of command %s is %d bytes, exceeding the archive limit of %d",
			c.ID, len(b), entry.MaxHistory)
	}
	return &fleet.History{Digest: fleet.Sum(b), Size: uint32(len(b))}, nil
}

// checkHistory verifies that an archived command has finished, and that its history matches
// this replica's rows or digest, if it has either.
func (r *restorer) checkHistory(c *fleet.Command) error {
	known := r.old.Command(c.ID)
	wasArchived := known != nil && known.History != nil
	if wasArchived && (c.History == nil || *c.History != *known.History) {
		return fmt.Errorf("command %s is archived, but the snapshot omits or alters its history", c.ID)
	}
	if c.History == nil {
		return nil
	}

	targets := 0
	for _, n := range c.Counts {
		targets += int(n)
	}
	if c.Open() || c.Unfinished() > 0 || targets != len(c.Targets) {
		return fmt.Errorf("command %s is archived but has not finished", c.ID)
	}

	if known == nil || known.Open() || wasArchived {
		return nil // this replica has no final rows to compare
	}
	own, err := historyOf(r.old.View, known)
	if err != nil {
		return err
	}
	if *own != *c.History {
		return fmt.Errorf("the archived history of command %s does not match this replica's", c.ID)
	}
	return nil
}
