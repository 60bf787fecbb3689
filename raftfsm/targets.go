package raftfsm

import (
	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

// putTarget stores a saved target. The state machine never resolves it; the client does, and
// signs the result.
func putTarget(s *step, e *entry.PutTarget, op *fleet.Operator) (string, error) {
	req, err := entry.ParsePutTarget(e.Request)
	if err != nil {
		return "", err
	}
	s.request = req

	t := newTarget(req, op.Name, s.stamp)
	if s.SavedTarget(t.Name) == nil && len(s.SavedTargets()) >= entry.MaxSavedTargets {
		return "", fleet.Errorf(fleet.TooLarge, "the fleet has reached the limit of %d saved targets", entry.MaxSavedTargets).
			WithHint("remove one: fleet target rm NAME")
	}

	s.PutSavedTarget(t)
	s.storeRequest(entry.KindPutTarget, req.Name, &e.Authority)
	return req.Name, nil
}

// newTarget builds the row for a request applied at stamp.
func newTarget(req *entry.PutTargetV1, op fleet.OperatorName, stamp int64) *fleet.SavedTarget {
	return &fleet.SavedTarget{
		Name:        fleet.TargetName(req.Name),
		Description: req.Description,
		NodeSet:     req.NodeSet,
		Selectors:   req.Targets,
		Operator:    op,
		Modified:    stamp,
	}
}

// answerTarget returns the saved target, or a stub with only its name if it was deleted.
func answerTarget(s *step, name string) any {
	if t := s.SavedTarget(fleet.TargetName(name)); t != nil {
		return t
	}
	return &fleet.SavedTarget{Name: fleet.TargetName(name)}
}

func deleteTarget(s *step, e *entry.DeleteTarget, _ *fleet.Operator) (string, error) {
	req, err := entry.ParseDeleteTarget(e.Request)
	if err != nil {
		return "", err
	}
	t := s.SavedTarget(fleet.TargetName(req.Name))
	if t == nil {
		return "", fleet.Errorf(fleet.NotFound, "saved target %q not found", req.Name).WithHint("list them with: fleet target ls")
	}

	s.DeleteSavedTarget(t)
	if r := s.Request(entry.KindPutTarget, req.Name); r != nil {
		s.DeleteRequest(r)
	}
	return req.Name, nil
}

func answerTargetName(_ *step, name string) any { return fleet.TargetName(name) }
