package raftfsm

// A definition is a named, versioned text, such as a document or a parameter. Operators change them
// with signed Define requests. Each item of a request adds a version, removes the definition, or
// only changes its annotations or its labels, which are names for versions. A removal leaves a
// tombstone: a last version without content, which is pruned after entry.KeptRemoval.
//
// The methods of step apply these requests. Those of restorer verify the definitions in a snapshot,
// which can come from a compromised voter. Every version and label records the log index of its
// request, so it can be compared with what was signed. r.step is the state that is being loaded,
// and r.old is the one that this replica already has.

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

// applyDefine atomically changes definitions of one type. It checks that versions are consecutive
// and that contents match the signed request. The signing client and the leader validate the
// contents themselves.
func applyDefine(s *step, e *entry.Define, op *fleet.Operator) (string, error) {
	req, err := entry.ParseDefine(e.Request)
	if err != nil {
		return "", err
	}
	s.request = req
	if err := checkContents(req, e.Contents); err != nil {
		return "", err
	}
	if s.Features() >= entry.DigestLevel {
		if err := req.CheckDigests(); err != nil {
			return "", err
		}
	}

	if req.NeedsRoleLevel() {
		if err := s.requireRoles(); err != nil {
			return "", err
		}
	}
	if e.Type == fleet.RoleType && s.Features() >= entry.RoleLevel {
		if err := s.defineRoles(e, op); err != nil {
			return "", err
		}
	}

	before := s.DefinedBytes()
	for _, b := range e.Contents {
		s.PutDefinedContent(b)
	}
	s.PutDefineRequest(&state.DefineRequest{Index: s.index, Stamp: s.stamp, Request: e.Request, Proof: e.Proof})

	onlyRemoves := true
	for i := range req.Items {
		item := &req.Items[i]
		d, err := s.buildDefinitionRow(e.Type, item, op.Name)
		if err != nil {
			return "", err
		}
		s.PutDefinition(d)
		s.trackDelivery(d)
		onlyRemoves = onlyRemoves && item.Remove
	}

	// Prune last, because an item's expected version may be a tombstone.
	s.DropUnreferenced(s.index)
	s.PruneRemovals(s.stamp-int64(entry.KeptRemoval), pruneLimit)

	// A fleet that is over the limit must still be able to free space.
	after := s.DefinedBytes()
	if after > entry.MaxDefined && after > before && !onlyRemoves {
		return "", fleet.Errorf(fleet.TooLarge,
			"documents and parameters use %d MiB of the fleet's %d MiB limit", before>>20, entry.MaxDefined>>20).
			WithHint(entry.DefinedRemedy)
	}
	return e.Type, nil
}

// answerDefined returns nil, because the client can derive the new versions from its request.
func answerDefined(*step, string) any { return nil }

// checkContents verifies that the contents match the digests in the request exactly.
func checkContents(req *entry.DefineV1, contents [][]byte) error {
	var want, got []fleet.Digest
	for i := range req.Items {
		if d := req.Items[i].Digest(); !d.IsZero() && !slices.Contains(want, d) {
			want = append(want, d)
		}
	}
	for _, b := range contents {
		got = append(got, fleet.Sum(b))
	}
	if !slices.Equal(want, got) {
		return fleet.Errorf(fleet.Invalid, "the contents do not match the signed request")
	}
	return nil
}

// buildDefinitionRow returns the definition's row after applying item.
func (s *step) buildDefinitionRow(typ string, item *entry.DefineItemV1, op fleet.OperatorName) (*fleet.Definition, error) {
	noun := state.DefinitionNoun(typ)
	old := s.Definition(typ, item.Name)
	gone := old == nil || old.Newest().Removed
	addsVersion := item.SHA256 != ""
	var newest uint32
	if old != nil {
		newest = old.Newest().N
	}

	if item.Expect != newest {
		return nil, fleet.Errorf(fleet.Conflict,
			"%s %s has changed: its latest version is %d, not %d", noun, item.Name, newest, item.Expect).
			WithHint("review the change, then try again")
	}
	if gone && !addsVersion {
		return nil, fleet.Errorf(fleet.NotFound, "%s %s not found", noun, item.Name)
	}

	d := &fleet.Definition{Type: typ, Name: item.Name}
	v := fleet.DefinitionVersion{
		N:          item.Next(),
		Removed:    item.Remove,
		Content:    item.Digest(),
		Attributes: item.Attributes,
		Operator:   op,
		Stamp:      s.stamp,
		Index:      s.index,
	}
	if item.Remove {
		d.Versions = []fleet.DefinitionVersion{v} // the tombstone replaces the history
		return d, nil
	}

	// Stored rows must not change, so copy the slices that are modified in place below.
	if !gone {
		d.Versions, d.Labels, d.Annotations, d.Unpinned = slices.Clone(old.Versions), slices.Clone(old.Labels), old.Annotations, old.Unpinned
	}
	var err error
	d.Annotations, err = annotate(d.Annotations, item, s.index)
	if err != nil {
		return nil, err
	}
	if addsVersion {
		d.Versions = append(d.Versions, v)
	}

	// Labels move after the new version is added, so that they can point to it.
	if err := s.moveLabels(d, item.Labels); err != nil {
		return nil, err
	}
	d.Versions = retainedVersions(d)
	return d, nil
}

// moveLabels sets, moves and removes labels of d, which must not be stored yet. A move from
// version 0 creates a label, and a move to version 0 removes it.
func (s *step) moveLabels(d *fleet.Definition, moves []entry.LabelMoveV1) error {
	noun := state.DefinitionNoun(d.Type)
	for _, move := range moves {
		if at := d.Labelled(move.Label); at != move.From {
			return fleet.Errorf(fleet.Conflict,
				"the label %s of %s %s is on version %d, not %d", move.Label, noun, d.Name, at, move.From).
				WithHint("review the change, then try again")
		}
		if move.To != 0 && d.Version(move.To) == nil {
			return fleet.Errorf(fleet.NotFound, "%s %s has no version %d", noun, d.Name, move.To)
		}

		d.Labels = slices.DeleteFunc(d.Labels, func(l fleet.DefinitionLabel) bool { return l.Label == move.Label })
		if move.To != 0 {
			d.Labels = append(d.Labels, fleet.DefinitionLabel{Label: move.Label, Version: move.To, Index: s.index})
			continue
		}

		// The default label pins a version; without it, the newest applies. ChangedSince detects changes
		// by the log indexes of versions and labels, and a removed label has none, so record it here.
		unpins := move.Label == fleet.DefaultLabel && move.From != 0 && move.From != d.Newest().N
		if unpins && s.Features() >= entry.GuardLevel {
			d.Unpinned = s.index
		}
	}

	if len(d.Labels) > entry.MaxDefinitionLabels {
		return fleet.Errorf(fleet.TooLarge, "%s %s has more than %d labels", noun, d.Name, entry.MaxDefinitionLabels)
	}
	slices.SortFunc(d.Labels, func(a, b fleet.DefinitionLabel) int { return strings.Compare(a.Label, b.Label) })
	return nil
}

// retainedVersions returns the newest entry.KeptVersions versions, and the older ones that have a label.
func retainedVersions(d *fleet.Definition) []fleet.DefinitionVersion {
	unlabeled := func(v fleet.DefinitionVersion) bool {
		return !slices.ContainsFunc(d.Labels, func(l fleet.DefinitionLabel) bool { return l.Version == v.N })
	}

	firstRecent := max(0, len(d.Versions)-entry.KeptVersions)
	older := slices.Clone(d.Versions[:firstRecent])
	older = slices.DeleteFunc(older, unlabeled)
	return slices.Concat(older, d.Versions[firstRecent:])
}

// checkUses verifies that the definitions a command uses are current, because the client read
// them from a single quorum member that may be stale or compromised. For the same reason, it
// checks the host name of a session.
func (s *step) checkUses(req *entry.SendCommandV1) error {
	if s.Features() < entry.KindDefine.Level() {
		return checkLegacyCommand(req)
	}

	if err := s.checkSession(req); err != nil {
		return err
	}

	documentVerified := builtIn(req.DocumentName)
	for _, u := range req.Uses {
		v, err := s.FindVersion(u.Type, u.Name, u.Selector)
		if err != nil {
			return err
		}
		if v.N != u.Version || v.Content != u.Digest() {
			return fleet.Errorf(fleet.Conflict,
				"%s %s is now at version %d, but the command was signed for a different version or content",
				state.DefinitionNoun(u.Type), u.Name, v.N).WithHint("send it again")
		}

		isDocument := u.Type == entry.DocumentType && u.Name == req.DocumentName
		if isDocument && req.DocumentVersion == fmt.Sprint(u.Version) && u.SHA256 == req.DocumentHash {
			documentVerified = true
		}
	}
	if !documentVerified {
		return fleet.CodeErrorf(fleet.Invalid, "InvalidDocument",
			"the request does not specify a version of document %s", req.DocumentName)
	}
	return nil
}

// checkLegacyCommand behaves like the releases below Define's feature level: it accepts any signed
// document, and rejects request fields that they do not support.
func checkLegacyCommand(req *entry.SendCommandV1) error {
	switch {
	case len(req.Uses) > 0:
		return fleet.Errorf(fleet.Unavailable, "not all voters support custom documents yet")
	case req.DeliverSeconds != 0:
		return fleet.Errorf(fleet.Unavailable,
			"not all voters support a delivery timeout under %d seconds yet", entry.MinTimeoutSeconds)
	case req.InstanceName != "":
		return fleet.Errorf(fleet.Unavailable, "not all voters support sessions yet").WithHint("upgrade them: fleet upgrade --help")
	case req.Level() > entry.BaseLevel:
		return fleet.Errorf(fleet.Unavailable, "not all voters accept %q as a user name yet", req.RunAs)
	}
	return nil
}

// builtIn reports whether a document is built in. Its content can differ between releases, so
// voters rely on the digest that the operator signed.
func builtIn(document string) bool {
	return strings.HasPrefix(document, "AWS-") || strings.HasPrefix(document, "Fleet-")
}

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
	if len(row.More) > 0 && r.step.Features() < entry.ChangeLevel {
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
	signed := &signedDefine{
		typ:      typ,
		operator: p.Operator,
		key:      p.Key,
		stamp:    row.Stamp,
		items:    make(map[string]*entry.DefineItemV1, len(req.Items)),
	}
	for i := range req.Items {
		signed.items[req.Items[i].Name] = &req.Items[i]
	}
	r.defines[row.Index] = append(r.defines[row.Index], signed)
	r.step.PutDefineRequest(row)
	return nil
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
		if item == nil || v.N <= last {
			return false
		}
		last = v.N

		sameChange := v.N == item.Expect+1 && v.Removed == item.Remove
		sameContent := v.Content == item.Digest() && maps.Equal(v.Attributes, item.Attributes)
		sameOrigin := v.Operator == signed.operator && v.Stamp == signed.stamp
		if !sameChange || !sameContent || !sameOrigin {
			return false
		}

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

// checkDefinitionKept compares a definition that this replica knows with the snapshot's.
func (r *restorer) checkDefinitionKept(known *fleet.Definition) error {
	prunedBefore := r.step.LastStamp() - int64(entry.KeptRemoval)
	newest := known.Newest()
	if newest.Removed && newest.Stamp < prunedBefore {
		return nil // the tombstone may have been pruned, and the name reused
	}

	d := r.step.Definition(known.Type, known.Name)
	knownUntil := r.old.LastStamp()
	goneOrRecreated := d == nil || d.Versions[0].Stamp > knownUntil
	if knownUntil < prunedBefore && goneOrRecreated {
		return nil // this replica is so far behind that it may have missed a removal whose tombstone was pruned
	}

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
