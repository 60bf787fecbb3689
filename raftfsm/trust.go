package raftfsm

import (
	"fmt"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// applyGenesis initializes the fleet with trust.json version 1, the first operator and the first host.
func applyGenesis(s *step, e *entry.Genesis) (any, error) {
	p, t, err := s.readGenesis(e.Payload)
	if err != nil {
		return nil, err
	}

	s.PutTrust(t)
	s.PutOperator(&p.Operator)
	node := p.Node
	node.Index = s.index
	s.PutNode(&node)
	s.setTime(node.Enrolled)
	return t, nil
}

// readGenesis verifies a genesis and sets the fleet's fixed row.
func (s *step) readGenesis(signed []byte) (*identity.GenesisPayload, *identity.Trust, error) {
	p, t, err := identity.ParseGenesis(signed, s.fleet)
	if err != nil {
		return nil, nil, err
	}
	if err := entry.CheckStamp(p.Node.Enrolled); err != nil {
		return nil, nil, err
	}
	root, err := identity.VerifyRoot(p.RootCertificate, s.fleet)
	if err != nil {
		return nil, nil, err
	}

	s.PutFleet(state.Fleet{
		ID:              s.fleet,
		Name:            p.FleetName,
		Root:            root,
		RootCertificate: p.RootCertificate,
		Genesis:         true,
		Signed:          signed,
	})
	s.PutGossipKeys(&state.GossipKeys{
		Version: 1,
		Keys:    []state.GossipKey{{N: 1, Key: p.GossipKey, Made: p.Node.Enrolled}},
		Stepped: p.Node.Enrolled,
	})
	return p, t, nil
}

// applyTrust installs a newer trust.json. Skipping versions is safe: the root key never reuses a
// version number for different content (see identity.RootKeyFile.SignTrust), and a skipped
// version is rejected once a newer one is applied.
func applyTrust(s *step, e *entry.Trust) (any, error) {
	s.setTime(e.Stamp)
	t, err := identity.ParseTrust(e.Trust, s.Fleet().Root)
	if err != nil {
		return nil, err
	}

	current := s.Trust()
	if !t.NewerThan(current.Epoch, current.Version) {
		return nil, fleet.Errorf(fleet.Conflict, "trust.json of epoch %d, version %d cannot follow epoch %d, version %d",
			t.Epoch, t.Version, current.Epoch, current.Version)
	}
	for _, v := range t.Voters {
		if r := s.Removal(v.Node); r != nil {
			return nil, fleet.Errorf(fleet.Conflict,
				"trust.json version %d lists a voter that is no longer in the fleet: %s", t.Version, state.RemovedText(r)).
				WithHint("run fleet quorum add again without that host")
		}
	}
	if err := current.CheckRoot(t.Succession); err != nil {
		return nil, err
	}

	// Store it first: the steps below read the new voters and root key from the state.
	s.PutTrust(t)
	if e.Recovery != nil && t.Epoch > current.Epoch {
		if err := s.recover(e.Recovery); err != nil {
			return nil, err
		}
	}
	if t.Succession.Changes() > current.Succession.Changes() {
		if s.Features() < entry.Level6 {
			return nil, entry.ErrNeedsLevel6
		}
		s.changeRoot(current)
	}
	if len(e.Secrets) > 0 {
		if _, err := s.installSecretKey(e.Secrets); err != nil {
			return nil, err
		}
	}
	return t, nil
}

// changeRoot records a root key change in the audit trail. It also revokes all activations,
// because their join tokens still trust the previous root key.
func (s *step) changeRoot(before *identity.Trust) {
	activations := s.Activations()
	for _, a := range activations {
		s.revokeActivation(a)
	}

	approver := "the previous key"
	if s.Trust().Succession.ByVoters() {
		approver = "all voters"
	}
	s.record(fleet.Activity{
		Kind:     fleet.AuditChange,
		Action:   fleet.ActionChangeRoot,
		Outcome:  fleet.OutcomeSuccess,
		Operator: fleet.RootOperator,
		Target:   s.RootKey().Fingerprint(),
		Detail: detail{
			"Previous":           before.Succession.Key(s.Fleet().Root).Fingerprint(),
			"ApprovedBy":         approver,
			"RevokedActivations": fmt.Sprint(len(activations)),
		},
	})
}
