package raftfsm

// A definition is a named, versioned text, such as a document or a parameter. Operators change them
// with signed Define requests. Each item of a request adds a version, removes the definition, or
// only changes its annotations or its labels, which are names for versions. A removal leaves a
// tombstone: a last version without content, which is pruned after entry.KeptRemoval.
//
// Voters of different releases must reach the same result, so a newer rule applies only once the
// fleet has reached its feature level. restoredefinitions.go verifies the definitions in a snapshot.

import (
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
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
	if s.Features() >= checkedDigestsLevel {
		if err := req.CheckDigests(); err != nil {
			return "", err
		}
	}

	if req.NamesRoleFields() {
		if err := s.requireRoles(); err != nil {
			return "", err
		}
	}
	if e.Type == fleet.RoleType && s.Features() >= rolesLevel {
		if err := s.defineRoles(e, op); err != nil {
			return "", err
		}
	}

	bytesBefore := s.DefinedBytes()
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

	// Prune last. An item that recreates a definition expects the version number of its tombstone, and
	// would conflict if that had just been pruned.
	s.DropUnreferenced(s.index)
	s.PruneRemovals(s.stamp-int64(entry.KeptRemoval), pruneLimit)

	// A fleet that is over the limit must still be able to free space.
	bytesAfter := s.DefinedBytes()
	if bytesAfter > entry.MaxDefined && bytesAfter > bytesBefore && !onlyRemoves {
		return "", fleet.Errorf(fleet.TooLarge,
			"documents and parameters use %d MiB of the fleet's %d MiB limit", bytesBefore>>20, entry.MaxDefined>>20).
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
		d.Versions, d.Labels = slices.Clone(old.Versions), slices.Clone(old.Labels)
		d.Annotations, d.Unpinned, d.Resumed = old.Annotations, old.Unpinned, old.Resumed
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

// noVersion is the version of a label that does not exist.
const noVersion = 0

// moveLabels sets, moves and removes labels of d, which must not be stored yet. A move from
// noVersion creates a label, and a move to noVersion removes it.
func (s *step) moveLabels(d *fleet.Definition, moves []entry.LabelMoveV1) error {
	noun := state.DefinitionNoun(d.Type)
	for _, move := range moves {
		if at := d.Labelled(move.Label); at != move.From {
			return fleet.Errorf(fleet.Conflict,
				"the label %s of %s %s is on version %d, not %d", move.Label, noun, d.Name, at, move.From).
				WithHint("review the change, then try again")
		}
		if move.To != noVersion && d.Version(move.To) == nil {
			return fleet.Errorf(fleet.NotFound, "%s %s has no version %d", noun, d.Name, move.To)
		}

		d.Labels = slices.DeleteFunc(d.Labels, func(l fleet.DefinitionLabel) bool { return l.Label == move.Label })
		if move.To != noVersion {
			d.Labels = append(d.Labels, fleet.DefinitionLabel{Label: move.Label, Version: move.To, Index: s.index})
			continue
		}

		// The default label pins a version; without it, the newest applies. ChangedSince detects changes
		// by the log indexes of versions and labels, and a removed label has none, so record it here.
		unpins := move.Label == fleet.DefaultLabel && move.From != noVersion && move.From != d.Newest().N
		if unpins && s.Features() >= unpinnedLevel {
			d.Unpinned = s.index
		}

		resumes := d.Type == fleet.AssociationType && move.Label == fleet.PausedLabel && move.From != noVersion
		if resumes && s.Features() >= resumedLevel {
			d.Resumed = s.stamp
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
// checks the host name of a session. recorded is the uses in the signed record of the command's
// execution, if it has one, which can hold a definition at an earlier version.
func (s *step) checkUses(req *entry.SendCommandV1, recorded []fleet.ExecutionUse) error {
	if s.Features() < entry.KindDefine.Level() {
		return checkLegacyCommand(req)
	}

	if err := s.checkSession(req); err != nil {
		return err
	}

	// Unless the command's document is built in, it must be one of the definitions in Uses.
	documentVerified := builtIn(req.DocumentName)
	for _, u := range req.Uses {
		v, err := s.FindVersion(u.Type, u.Name, selectorOf(&u, recorded))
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

// selectorOf returns the selector of the version that a command must use.
func selectorOf(u *entry.UseV1, recorded []fleet.ExecutionUse) string {
	for _, use := range recorded {
		if use.Held && use.Type == u.Type && use.Name == u.Name && use.Selector == u.Selector {
			return fmt.Sprint(use.Version)
		}
	}
	return u.Selector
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
