package raftfsm

import (
	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

func createActivation(s *step, e *entry.CreateActivation, op *fleet.Operator) (string, error) {
	req, err := entry.ParseCreateActivation(e.Request)
	if err != nil {
		return "", err
	}
	if err := s.checkSSMFields(e.Request); err != nil {
		return "", err
	}
	s.request = req

	if req.Replaces != "" {
		if err := s.checkReplaceable(op, fleet.NodeID(req.Replaces)); err != nil {
			return "", err
		}
	}

	a, err := newActivation(fleet.ActivationID(e.ID), op.Name, s.stamp, req)
	if err != nil {
		return "", err
	}
	// A revoked activation has no row, but its request is kept if a host enrolled with it.
	if s.Activation(a.ID) != nil || s.Request(entry.KindCreateActivation, e.ID) != nil {
		return "", fleet.Errorf(fleet.Conflict, "activation ID %s was already used", a.ID)
	}

	s.PutActivation(a)
	s.storeRequest(entry.KindCreateActivation, e.ID, &e.Authority)
	return e.ID, nil
}

// checkSSMFields rejects the fields that are stored for SSM clients until the feature level
// allows them, as older voters do.
func (s *step) checkSSMFields(request []byte) error {
	if s.Features() < entry.Level5 && entry.NamesRoleFields(request) {
		return s.requireRoles()
	}
	return nil
}

// newActivation builds the row for a request applied at stamp.
func newActivation(id fleet.ActivationID, op fleet.OperatorName, stamp int64,
	req *entry.CreateActivationV1) (*fleet.Activation, error) {
	expires, err := req.Expires(stamp)
	if err != nil {
		return nil, err
	}

	return &fleet.Activation{
		ID:          id,
		Key:         req.Key(),
		Limit:       uint32(req.RegistrationLimit),
		Expires:     expires,
		Labels:      entry.Labels(req.Tags),
		DefaultName: req.DefaultInstanceName,
		Description: req.Description,
		Operator:    op,
		Created:     stamp,
		Replaces:    fleet.NodeID(req.Replaces),
	}, nil
}

// answerActivation returns the activation, or a stub with only its ID if it was deleted.
func answerActivation(s *step, id string) any {
	if a := s.Activation(fleet.ActivationID(id)); a != nil {
		return a
	}
	return &fleet.Activation{ID: fleet.ActivationID(id)}
}

// deleteActivation revokes an activation. Its nodes remain enrolled, and its signed request is
// kept for them.
func deleteActivation(s *step, e *entry.DeleteActivation, _ *fleet.Operator) (string, error) {
	req, err := entry.ParseDeleteActivation(e.Request)
	if err != nil {
		return "", err
	}
	a := s.Activation(fleet.ActivationID(req.ActivationId))
	if a == nil {
		return "", errNoActivation("InvalidActivationId", fleet.ActivationID(req.ActivationId))
	}

	s.revokeActivation(a)
	return string(a.ID), nil
}

// revokeActivation deletes an activation, and also its signed request if no host used it.
func (s *step) revokeActivation(a *fleet.Activation) {
	s.DeleteActivation(a)
	if r := s.Request(entry.KindCreateActivation, string(a.ID)); r != nil && a.Used == 0 {
		s.DeleteRequest(r)
	}
}

func answerActivationID(_ *step, id string) any { return fleet.ActivationID(id) }

func errNoActivation(code string, id fleet.ActivationID) error {
	return fleet.CodeErrorf(fleet.NotFound, code, "activation %s not found", id).
		WithHint("it may have been revoked; list them with: fleet activation ls")
}
