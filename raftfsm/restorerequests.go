package raftfsm

// This file verifies the signed requests in a snapshot, which can come from a compromised voter.
// The state keeps the request behind each object, so that the object's row can be rebuilt from it
// and compared, as loadTarget does.
//
// An operator's request has a proof: their signature, with a nonce. A request made without an
// operator can have an attestation instead: the signatures of the voters. A request's stamp is the
// time at which it was applied.
//
// r.step is the state that is being loaded, and r.old is the one that this replica already has.

import (
	"bytes"
	"errors"
	"fmt"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/wire"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// loadRequest verifies a stored signed request as of the time that it was applied. Each proof
// can create only one object, so an old command cannot be replayed under a new ID.
func (r *restorer) loadRequest(row *state.Request) error {
	if r.genesis == nil {
		return errNoGenesis
	}
	if r.step.Request(row.Kind, row.Object) != nil {
		return errDuplicateRow
	}

	if err := entry.CheckStamp(row.Stamp); err != nil {
		return err
	}
	if row.Stamp > r.step.LastStamp() {
		return errors.New("the request is newer than the snapshot's last entry")
	}

	if row.Attestation != nil {
		return r.loadAttestedRequest(row)
	}

	switch row.Kind {
	case entry.KindCreateActivation, entry.KindSendCommand, entry.KindRemoveNode, entry.KindRenameNode, entry.KindPutTarget,
		entry.KindCancelCommand, entry.KindScheduleBackup, entry.KindAddTags, entry.KindSignal:
		if err := r.verifyOperatorRequest(row); err != nil {
			return err
		}
	case entry.KindLeave, entry.KindDerive: // loadRemoval and loadCommand verify them
		if err := r.rejectBackdated(row); err != nil {
			return err
		}
	case entry.KindEnrol: // loadNode verifies it
	default:
		return fmt.Errorf("unexpected stored request of kind %s", row.Kind)
	}

	r.step.PutRequest(row)
	return nil
}

// loadAttestedRequest loads a request that voters signed, which can only set a host's labels.
// checkEffects verifies the signatures once the whole snapshot is loaded.
func (r *restorer) loadAttestedRequest(row *state.Request) error {
	if row.Kind != entry.KindAddTags || row.Proof != nil {
		return fmt.Errorf("voters cannot sign for %s %s", row.Kind, row.Object)
	}
	r.step.PutRequest(row)
	if err := checkLabelObject(row); err != nil {
		return err
	}
	return r.rejectBackdated(row)
}

// verifyOperatorRequest verifies the proof of a stored request, and the permissions of its signer.
func (r *restorer) verifyOperatorRequest(row *state.Request) error {
	operation := row.Kind.Operation()
	p, op, err := authorize(r.step.View, r.operatorAt(row.Stamp), entry.MaxLevel, operation, row.Stamp, row.Request, row.Proof)
	if err != nil {
		return err
	}

	if err := checkMayReplace(row, op); err != nil {
		return err
	}
	switch row.Kind { //nolint:exhaustive // other kinds need no further checks
	case entry.KindScheduleBackup:
		err = mayBackUp(op)
	case entry.KindAddTags:
		err = checkLabelObject(row)
	case entry.KindSignal:
		err = checkSignalObject(r.step.View, row)
	}
	if err != nil {
		return err
	}

	// Role limits depend on the hosts' labels, which are not loaded yet.
	r.queuePermissionCheck(op, operation, row)

	if err := r.useProof(proofID{p.Key, p.Nonce}, objectID{row.Kind, row.Object}); err != nil {
		return err
	}
	return r.rejectBackdated(row)
}

// rejectBackdated rejects a request that predates this replica's last entry but is not in its
// state. Stamps never decrease, so such a request was never committed. Without this check, a
// revoked operator could forge requests dated before the revocation.
func (r *restorer) rejectBackdated(row *state.Request) error {
	if known := r.old.Request(row.Kind, row.Object); known == nil && row.Stamp < r.old.LastStamp() {
		return fmt.Errorf("%s %s is dated %s, but this replica never applied it", row.Kind, row.Object, formatTime(row.Stamp))
	}
	return nil
}

// proofID identifies a proof by its signing key and its nonce.
type proofID struct {
	key   fleet.KeyID
	nonce [16]byte
}

// objectID identifies what a request created or changed, such as a command.
type objectID struct {
	kind entry.Kind
	id   string
}

// entryID identifies an object by the log entry that made it.
func entryID(kind entry.Kind, index uint64) objectID {
	return objectID{kind, fmt.Sprint("entry ", index)}
}

// useProof records the object that a proof created, and rejects its reuse for another.
func (r *restorer) useProof(proof proofID, object objectID) error {
	if made, ok := r.objects[proof]; ok && made != object {
		return fmt.Errorf("the signature of %s %s is reused for %s %s", made.kind, made.id, object.kind, object.id)
	}
	r.objects[proof] = object
	return nil
}

// reserveKnownProofs records the objects that this replica's proofs created, so that the snapshot
// cannot reuse a proof for another object.
func (r *restorer) reserveKnownProofs() error {
	for _, stored := range r.old.Requests() {
		if stored.Proof == nil {
			continue
		}
		p, err := identity.ParseProof(stored.Proof)
		if err != nil {
			return err
		}
		r.objects[proofID{p.Key, p.Nonce}] = objectID{stored.Kind, stored.Object}
	}
	for _, stored := range r.old.SingleDefineRequests() {
		if stored.Attestation != nil {
			continue // it has no proof
		}
		p, err := identity.ParseProof(stored.Proof)
		if err != nil {
			return err
		}
		r.objects[proofID{p.Key, p.Nonce}] = entryID(entry.KindDefine, stored.Index)
	}
	return nil
}

// signedBy returns an object's signed request and the signer's name.
func (r *restorer) signedBy(kind entry.Kind, object string) (*state.Request, fleet.OperatorName, error) {
	stored := r.step.Request(kind, object)
	if stored == nil {
		return nil, "", fmt.Errorf("no signed request for %s %s", kind, object)
	}
	p, err := identity.ParseProof(stored.Proof)
	if err != nil {
		return nil, "", err
	}
	return stored, p.Operator, nil
}

// checkRowMatches compares a snapshot row with the row rebuilt from its signed request.
func checkRowMatches(what, id string, got, want any) error {
	if !bytes.Equal(wire.MustMarshal(got), wire.MustMarshal(want)) {
		return fmt.Errorf("%s %s does not match its signed request", what, id)
	}
	return nil
}

func (r *restorer) loadNonce(row *state.Nonce) error {
	if r.step.Nonce(row.Key, row.Nonce) != nil {
		return errDuplicateRow
	}
	r.step.PutNonce(row)
	return nil
}

// loadTarget verifies a saved target by rebuilding it from its signed request. It cannot
// detect that a deleted target was restored, and detects a rollback only if this replica has
// the newer version.
func (r *restorer) loadTarget(row *fleet.SavedTarget) error {
	if r.step.SavedTarget(row.Name) != nil {
		return errDuplicateRow
	}

	stored, op, err := r.signedBy(entry.KindPutTarget, string(row.Name))
	if err != nil {
		return err
	}
	req, err := entry.ParsePutTarget(stored.Request)
	if err != nil {
		return err
	}
	if err := checkRowMatches("target", string(row.Name), row, newTarget(req, op, stored.Stamp)); err != nil {
		return err
	}

	if known := r.old.SavedTarget(row.Name); known != nil && row.Modified < known.Modified {
		return fmt.Errorf("target %s would be rolled back to an older version", row.Name)
	}
	r.step.PutSavedTarget(row)
	return nil
}
