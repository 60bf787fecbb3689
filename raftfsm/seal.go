package raftfsm

import (
	"fmt"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// seal takes the rows of an ended command out of the state, if the proposer has
// a history of exactly these. Nothing of them changes any more, so that a second
// seal, or a result that comes late, finds what it would have found.
func seal(s *step, e *entry.Seal) (any, error) {
	s.at(e.Stamp)
	c, err := s.command(e.Command, e.Attempt)
	if err != nil {
		return nil, err
	}
	switch {
	case c.History != nil && c.History.Digest == e.Digest:
		return c, nil
	case c.History != nil:
		return nil, fleet.Errorf(fleet.Conflict, "command %s is sealed as %s", c.ID, c.History.Digest)
	case c.Open() || s.Running(c.Execution): // its execution still needs the rows
		return nil, fleet.Errorf(fleet.Conflict, "command %s has not ended", c.ID)
	case s.stamp < c.Ended+int64(entry.SealedAfter):
		return nil, fleet.Errorf(fleet.Conflict, "command %s ended at %s, less than %s ago", c.ID, formatTime(c.Ended), entry.SealedAfter)
	}
	history, err := sealed(s.View, c)
	if err != nil {
		return nil, err
	}
	if history.Digest != e.Digest {
		return nil, fleet.Errorf(fleet.Conflict, "the history of command %s is %s, not %s", c.ID, history.Digest, e.Digest)
	}
	changed := *c
	changed.History, changed.Index = history, s.index
	s.DeleteRows(c)
	s.PutCommand(&changed)
	return &changed, nil
}

// sealed names the history of an ended command whose rows are in a state.
func sealed(v state.View, c *fleet.Command) (*fleet.History, error) {
	b := entry.EncodeHistory(c, v.Invocations(c.ID))
	if len(b) > entry.MaxHistory {
		return nil, fleet.Errorf(fleet.TooLarge, "the history of command %s has %d bytes, at most %d are sealed", c.ID, len(b), entry.MaxHistory)
	}
	return &fleet.History{Digest: fleet.Sum(b), Size: uint32(len(b))}, nil
}

// checkHistory accepts a command whose rows are sealed: it has ended, and this
// replica, where it has the rows or their digest, knows no other.
func (r *restorer) checkHistory(c *fleet.Command) error {
	known := r.old.Command(c.ID)
	if known != nil && known.History != nil && (c.History == nil || *c.History != *known.History) {
		return fmt.Errorf("command %s is sealed, and it says otherwise", c.ID)
	}
	if c.History == nil {
		return nil
	}
	targets := 0
	for _, n := range c.Counts {
		targets += int(n)
	}
	if c.Open() || c.Unfinished() > 0 || targets != len(c.Targets) {
		return fmt.Errorf("command %s is sealed and has not ended", c.ID)
	}
	if known == nil || known.Open() || known.History != nil {
		return nil
	}
	own, err := sealed(r.old.View, known)
	if err != nil {
		return err
	}
	if *own != *c.History {
		return fmt.Errorf("the history of command %s is not that of its rows", c.ID)
	}
	return nil
}
