package raftfsm

// This file loads the first tables of a snapshot, on which all others depend. Each has a single row:
// the applied log index, the genesis record that founded the fleet, trust.json with the list of
// voters, the last timestamp, and the first operator.
//
// A snapshot can come from a compromised voter, so rows are verified before they enter the new state
// (r.step). They must also not roll back this replica's current state (r.old).

import (
	"fmt"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/raftfsm/entry"
)

func (r *restorer) loadApplied(row *appliedRow) error {
	if r.hasApplied {
		return errDuplicateRow
	}
	r.applied = row.Index
	r.hasApplied = true
	return nil
}

func (r *restorer) loadFleet(row *bytesRow) error {
	if r.genesis != nil {
		return errDuplicateRow
	}
	p, _, err := r.step.readGenesis(row.Bytes)
	if err != nil {
		return err
	}
	r.genesis = p
	return r.reserveKnownProofs()
}

func (r *restorer) loadTrust(row *bytesRow) error {
	if r.genesis == nil {
		return errNoGenesis
	}
	if r.step.Trust() != nil {
		return errDuplicateRow
	}

	t, err := identity.ParseTrust(row.Bytes, r.step.Fleet().Root)
	if err != nil {
		return err
	}
	if known := r.old.Trust(); known != nil {
		if known.NewerThan(t.Epoch, t.Version) {
			return fmt.Errorf("trust.json of epoch %d, version %d would replace epoch %d, version %d",
				t.Epoch, t.Version, known.Epoch, known.Version)
		}
		if err := known.CheckRoot(t.Succession); err != nil {
			return err
		}
	}

	r.step.PutTrust(t)
	return nil
}

func (r *restorer) loadClock(row *clockRow) error {
	if r.genesis == nil {
		return errNoGenesis
	}
	if r.step.LastStamp() != 0 {
		return errDuplicateRow
	}
	if err := entry.CheckStamp(row.Stamp); err != nil {
		return err
	}
	r.step.SetStamp(row.Stamp)
	return nil
}

// loadOperator loads the genesis operator; loadAppointment creates the others.
func (r *restorer) loadOperator(row *fleet.Operator) error {
	if r.genesis == nil {
		return errNoGenesis
	}
	if r.hasOperator {
		return errDuplicateRow
	}
	if err := checkRowMatches("operator", string(row.Name), row, &r.genesis.Operator); err != nil {
		return err
	}
	r.step.PutOperator(row)
	r.hasOperator = true
	return nil
}
