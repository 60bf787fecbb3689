package raftfsm

// This file verifies the definitions in a snapshot, which can come from a compromised voter. A
// definition is a named, versioned text, such as a document. A label is a name for one version, and a
// removal leaves a tombstone: a last version without content, which is pruned after entry.KeptRemoval.
//
// The signed Define requests are loaded first. Every version and label records the log index of its
// request, so it can then be compared with what was signed. A request's proof is the operator's
// signature, and its stamp is the time at which it was applied.
//
// r.step is the state that is being loaded, and r.old is the one that this replica already has.

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// signedDefine is a verified and parsed Define request from a snapshot.
type signedDefine struct {
	typ      string
	operator fleet.OperatorName
	key      fleet.KeyID
	stamp    int64
	items    map[string]*entry.DefineItemV1
}

// loadDefineRequest verifies a snapshot's signed Define request, like loadRequest.
func (r *restorer) loadDefineRequest(row *state.DefineRequest) error {
	if r.genesis == nil {
		return errNoGenesis
	}
	if r.step.DefineRequest(row.Index) != nil {
		return errDuplicateRow
	}
	if len(row.More) > 0 && r.step.Features() < entry.Level7 {
		return errors.New("the feature level does not support several requests in one entry")
	}
	if row.Attestation != nil && (len(row.More) > 0 || len(row.Proof) > 0) {
		return errors.New("a request that voters signed cannot also have an operator's proof")
	}

	for _, part := range row.Parts() {
		if err := r.loadDefinePart(part); err != nil {
			return err
		}
	}
	return nil
}

// loadDefinePart verifies one of the requests at a log index.
func (r *restorer) loadDefinePart(row *state.DefineRequest) error {
	if err := entry.CheckStamp(row.Stamp); err != nil {
		return err
	}
	if row.Stamp > r.step.LastStamp() {
		return errors.New("the request is newer than the snapshot's last entry")
	}

	// A parameter that a runbook stored, or that has expired, has the voters' signatures instead of an operator's.
	if row.Attestation != nil {
		return r.loadParameterEffect(row)
	}

	p, err := identity.ParseProof(row.Proof)
	if err != nil {
		return err
	}
	typ, ok := strings.CutPrefix(p.Operation, entry.DefineOperation)
	if !ok {
		return fmt.Errorf("%s is not a Define operation", p.Operation)
	}

	// The first proof at an index names the author of all its versions.
	if earlier := r.defines[row.Index]; len(earlier) > 0 && earlier[0].key != p.Key {
		return errors.New("the requests of one entry have different signers")
	}

	if err := r.authorizeDefine(row, p.Operation); err != nil {
		return err
	}
	if err := r.useProof(proofID{p.Key, p.Nonce}, entryID(entry.KindDefine, row.Index)); err != nil {
		return err
	}

	// Stamps never decrease, so this replica has seen every committed request from before its last
	// entry. An unknown one could have been backdated by an operator who has since been revoked.
	if !r.knowsDefine(row) && row.Stamp < r.old.LastStamp() {
		return fmt.Errorf("the request is dated %s, but this replica never applied it or has already pruned it", formatTime(row.Stamp))
	}

	req, err := entry.ParseDefine(row.Request)
	if err != nil {
		return err
	}
	r.defines[row.Index] = append(r.defines[row.Index], &signedDefine{
		typ:      typ,
		operator: p.Operator,
		key:      p.Key,
		stamp:    row.Stamp,
		items:    defineItemsByName(req),
	})
	r.step.PutDefineRequest(row)
	return nil
}

func defineItemsByName(req *entry.DefineV1) map[string]*entry.DefineItemV1 {
	items := make(map[string]*entry.DefineItemV1, len(req.Items))
	for i := range req.Items {
		items[req.Items[i].Name] = &req.Items[i]
	}
	return items
}

// knowsDefine reports whether this replica has a request at the same log index.
func (r *restorer) knowsDefine(row *state.DefineRequest) bool {
	known := r.old.DefineRequest(row.Index)
	if known == nil {
		return false
	}
	sameProof := func(part *state.DefineRequest) bool { return bytes.Equal(part.Proof, row.Proof) }
	return slices.ContainsFunc(known.Parts(), sameProof)
}

// authorizeDefine verifies the proof of a stored Define request, and queues it for checkConfined.
func (r *restorer) authorizeDefine(row *state.DefineRequest, operation string) error {
	// A request that changes roles is also stored as an appointment, a row in the history of
	// permissions. That row was already verified, against the roles in effect before it.
	a := r.step.Appointment(row.Index)
	verified := a != nil && a.Stamp == row.Stamp && bytes.Equal(a.Request, row.Request) && bytes.Equal(a.Proof, row.Proof)
	if verified {
		return nil
	}

	_, by, err := authorize(r.step.View, r.operatorAt(row.Stamp), entry.MaxLevel, operation, row.Stamp, row.Request, row.Proof)
	if err != nil {
		return err
	}
	r.queuePermissionCheck(by, operation, &state.Request{
		Kind:    entry.KindDefine,
		Object:  fmt.Sprint(row.Index),
		Stamp:   row.Stamp,
		Request: row.Request,
		Proof:   row.Proof,
	})
	return nil
}

func (r *restorer) loadDefinedContent(row *bytesRow) error {
	if r.step.DefinedContent(fleet.Sum(row.Bytes)) != nil {
		return errDuplicateRow
	}
	r.step.PutDefinedContent(row.Bytes)
	return nil
}

// loadDefinition verifies each version and label against its signed request. checkDefinitions
// detects omissions.
func (r *restorer) loadDefinition(row *fleet.Definition) error {
	if r.step.Definition(row.Type, row.Name) != nil {
		return errDuplicateRow
	}

	// The tombstone of a parameter that expired below entry.Level8 has no request of its own.
	versionsSigned := r.versionsSigned(row) || r.expirySigned(row)
	if !r.annotationsSigned(row) || !versionsSigned || !r.labelsSigned(row) {
		return fmt.Errorf("%s %s does not match its signed request", row.Type, row.Name)
	}
	r.step.PutDefinition(row)
	return nil
}

// signedItem returns the Define request at a log index, and its item for d. The item is nil if
// there is no such request, or if it does not mention d.
func (r *restorer) signedItem(d *fleet.Definition, index uint64) (*signedDefine, *entry.DefineItemV1) {
	for _, signed := range r.defines[index] {
		if item := signed.items[d.Name]; item != nil && signed.typ == d.Type {
			return signed, item
		}
	}
	return nil, nil
}

// versionsSigned reports whether a snapshot's definition has versions, whether they are ordered,
// and whether each was created by the signed request at its index.
func (r *restorer) versionsSigned(d *fleet.Definition) bool {
	var last uint32
	for _, v := range d.Versions {
		signed, item := r.signedItem(d, v.Index)
		if item == nil || v.N <= last || !signed.matchesVersion(item, &v) {
			return false
		}
		last = v.N

		if v.Removed {
			// A tombstone has no content, and is the only version.
			return v.Content.IsZero() && len(d.Versions) == 1
		}
		if v.Content.IsZero() || r.step.DefinedContent(v.Content) == nil {
			return false
		}
	}
	return len(d.Versions) > 0
}

// matchesVersion reports whether v is the version that an item of this request creates.
func (signed *signedDefine) matchesVersion(item *entry.DefineItemV1, v *fleet.DefinitionVersion) bool {
	sameChange := v.N == item.Expect+1 && v.Removed == item.Remove
	sameContent := v.Content == item.Digest() && maps.Equal(v.Attributes, item.Attributes)
	sameOrigin := v.Operator == signed.operator && v.Stamp == signed.stamp
	return sameChange && sameContent && sameOrigin
}

// labelsSigned reports whether the labels of a snapshot's definition are ordered, and whether
// each was put on an existing version by the signed request at its index.
func (r *restorer) labelsSigned(d *fleet.Definition) bool {
	for n, l := range d.Labels {
		if n > 0 && d.Labels[n-1].Label >= l.Label {
			return false
		}
		if d.Version(l.Version) == nil {
			return false
		}

		_, item := r.signedItem(d, l.Index)
		setsLabel := func(m entry.LabelMoveV1) bool { return m.Label == l.Label && m.To == l.Version }
		if item == nil || !slices.ContainsFunc(item.Labels, setsLabel) {
			return false
		}
	}
	return true
}

// checkDefinitions rejects a snapshot that rolls back a definition.
func (r *restorer) checkDefinitions() error {
	if r.step.HasUnreferenced() {
		return errors.New("the snapshot has content or a request that no definition references")
	}

	return r.old.AllDefinitions(func(known *fleet.Definition, _ fleet.Digest) error {
		return r.checkDefinitionKept(known)
	})
}

// mayHaveBeenPruned reports whether a definition that this replica knows could have been removed so
// long ago that its tombstone is gone. The snapshot can then lack it, or have a new definition with
// its name. restored is the snapshot's row, or nil.
func (r *restorer) mayHaveBeenPruned(known, restored *fleet.Definition) bool {
	prunedBefore := r.step.LastStamp() - int64(entry.KeptRemoval)
	if newest := known.Newest(); newest.Removed && newest.Stamp < prunedBefore {
		return true
	}

	// A replica that is far enough behind can have missed both the removal and the pruning.
	knownUntil := r.old.LastStamp()
	goneOrRecreated := restored == nil || restored.Versions[0].Stamp > knownUntil
	return knownUntil < prunedBefore && goneOrRecreated
}

// checkDefinitionKept compares a definition that this replica knows with the snapshot's.
func (r *restorer) checkDefinitionKept(known *fleet.Definition) error {
	d := r.step.Definition(known.Type, known.Name)
	if r.mayHaveBeenPruned(known, d) {
		return nil
	}

	newest := known.Newest()
	if d == nil || d.Newest().N < newest.N {
		return fmt.Errorf("version %d of %s %s would be lost", newest.N, known.Type, known.Name)
	}

	// Unpinned is the log index at which the default label was removed. The snapshot must have that
	// change, or a later version.
	if max(d.Unpinned, d.Newest().Index) < known.Unpinned {
		return fmt.Errorf("the removal of the label %s of %s %s would be lost", fleet.DefaultLabel, known.Type, known.Name)
	}
	for _, l := range d.Labels {
		i := slices.IndexFunc(known.Labels, func(k fleet.DefinitionLabel) bool { return k.Label == l.Label })
		if i >= 0 && l.Index < known.Labels[i].Index {
			return fmt.Errorf("the label %s of %s %s would be rolled back to version %d", l.Label, known.Type, known.Name, l.Version)
		}
	}
	return r.checkPolicies(known, d)
}
