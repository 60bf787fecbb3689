package ssmdocuments

// This file adds versions to a document, and changes its default version, whose number is called
// byDefault. SSM's change calendars have the kind objects.Freeze. An SDK repeats a request whose
// response was lost; objects.EarlierWrite then finds the version that is already stored.
//
// SSM's default version changes only on request. fleet's is the newest, unless the label
// "default" pins another. So a document is pinned only while its default version is not
// its newest, and "fleet document put" takes effect at all other times.

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/lib/awsjson"
)

func (s *Service) updateDocument(ctx context.Context, c *call.Call, req *model.UpdateDocumentRequest) (*documentResult, error) {
	k, exists, err := KindOf(ctx, c, req.Name)
	if err != nil {
		return nil, err
	}
	if !exists { // its content cannot be checked without its type
		return nil, missingDocumentError(ctx, c, k, req.Name)
	}

	info, err := checkDocument(ctx, c, k, req.Name, req.Content, req.DocumentFormat, req.VersionName)
	if err != nil {
		return nil, err
	}
	content, err := s.storedContent(ctx, c, k, req.Name, req.Content, req.VersionName, req.Attachments)
	if err != nil {
		return nil, err
	}

	unlock := c.Objects.Lock(req.Name)
	defer unlock()
	return objects.RetryOnConflict(ctx, func() (*documentResult, error) {
		return tryUpdateDocument(ctx, c, k, req, content, info)
	})
}

// tryUpdateDocument makes one attempt to store validated content as the next version of a document.
func tryUpdateDocument(
	ctx context.Context, c *call.Call, k *objects.Kind, req *model.UpdateDocumentRequest, content []byte, info documentVersionInfo,
) (*documentResult, error) {
	all, byDefault, err := documentVersions(ctx, c, k, req.Name, metadataOnly)
	if err != nil {
		return nil, err
	}
	old := &all[len(all)-1]
	if version := objects.EarlierWrite(c, old); version != 0 {
		return describeEarlierWrite(ctx, c, k, req.Name, version)
	}

	next := newVersion{
		content:     content,
		info:        info,
		displayName: old.Annotations[documentDisplayName],
		targetType:  cmp.Or(req.TargetType, old.Annotations[documentTargetType]),

		becomesDefault: appliesAtOnce(k, req.Name),
	}
	if c.Has("DisplayName") { // an empty one clears it
		next.displayName = req.DisplayName
	}
	if err := next.check(req, all, byDefault); err != nil {
		return nil, err
	}

	v, err := objects.Define(ctx, c, k, old, func(old *fleet.DefinitionView, ch *objects.Change) error {
		if err := setDocumentContent(ctx, c, k, old, ch, content); err != nil {
			return err
		}
		keepCalendarSource(k, old, ch, req.Content)

		ch.Labels = next.defaultMoves(all, byDefault)
		forgetDocumentVersions(all, ch)
		ch.Annotate(documentDisplayName, next.displayName)
		ch.Annotate(documentTargetType, next.targetType)
		ch.Annotate(documentVersionKey+objects.VersionText(old.Version+1), info)
		return nil
	})
	if err != nil {
		return nil, err
	}
	if next.becomesDefault {
		byDefault = v.Version
	}
	return &documentResult{describeDocumentVersion(k, v, byDefault)}, nil
}

// missingDocumentError returns the error for an update of a document that KindOf did not find.
func missingDocumentError(ctx context.Context, c *call.Call, k *objects.Kind, name string) error {
	if err := checkOwnDocument(name); err != nil {
		return err
	}
	// A lookup tells a document that does not exist from one that the caller may not read.
	if _, _, err := documentVersions(ctx, c, k, name, metadataOnly); err != nil {
		return err
	}
	return objects.ErrEditConflict // it was created in the meantime, so the SDK should retry
}

// A newVersion is what an update would store.
type newVersion struct {
	content     []byte
	info        documentVersionInfo
	displayName string
	targetType  string

	becomesDefault bool
}

// appliesAtOnce reports whether an update of a document takes effect without a change of its default
// version in SSM. In fleet, such an update becomes the default.
func appliesAtOnce(k *objects.Kind, name string) bool {
	isPreferences := k == objects.SessionDocument && name == objects.SessionPreferences
	return isPreferences || k == objects.Freeze
}

// defaultMoves returns how the label "default" must change when n is added to the stored versions.
func (n newVersion) defaultMoves(all []fleet.DefinitionView, byDefault uint32) []fleet.LabelMove {
	pinned := objects.LabelledVersion(all, fleet.DefaultLabel)
	switch {
	case n.becomesDefault && pinned != 0: // without the label, the newest version is the default
		return []fleet.LabelMove{{Label: fleet.DefaultLabel, From: pinned}}
	case !n.becomesDefault && pinned == 0: // pin the current default, or the new version would replace it
		return []fleet.LabelMove{{Label: fleet.DefaultLabel, To: byDefault}}
	}
	return nil
}

// check applies SSM's rules for updates. all has the stored versions, oldest first.
func (n newVersion) check(req *model.UpdateDocumentRequest, all []fleet.DefinitionView, byDefault uint32) error {
	old := &all[len(all)-1]
	if !selectsDocumentVersion(cmp.Or(req.DocumentVersion, fleet.SelectNewest), old, byDefault) {
		return awsjson.Errorf(awserr.InvalidDocumentVersion,
			"only the latest version of document %s can be updated, which is %d", req.Name, old.Version)
	}

	was := documentInfo(old)
	sameContent := old.SHA256 == fleet.Sum(n.content).String() && n.info.YAML == was.YAML
	sameName := n.info.Name == "" || n.info.Name == was.Name
	sameMetadata := n.displayName == old.Annotations[documentDisplayName] && n.targetType == old.Annotations[documentTargetType]
	activates := n.becomesDefault && old.Version != byDefault // the latest content is not in effect yet
	if sameContent && sameName && sameMetadata && !activates {
		return awsjson.Errorf("DuplicateDocumentContent",
			"version %d of document %s has the same content and metadata", old.Version, req.Name)
	}

	hasNewName := func(v fleet.DefinitionView) bool { return documentInfo(&v).Name == n.info.Name }
	if n.info.Name != "" && slices.ContainsFunc(all, hasNewName) {
		return awsjson.Errorf("DuplicateDocumentVersionName",
			"document %s already has a version named %s", req.Name, n.info.Name)
	}
	return nil
}

// forgetDocumentVersions removes the annotations of versions that the fleet no longer keeps.
func forgetDocumentVersions(kept []fleet.DefinitionView, ch *objects.Change) {
	for key := range kept[0].Annotations { // every version has all annotations of the document
		number, ofVersion := strings.CutPrefix(key, documentVersionKey)
		hasNumber := func(v fleet.DefinitionView) bool { return objects.VersionText(v.Version) == number }
		if ofVersion && !slices.ContainsFunc(kept, hasNumber) {
			ch.Annotate(key, "")
		}
	}
}

func updateDocumentDefaultVersion(
	ctx context.Context, c *call.Call, req *model.UpdateDocumentDefaultVersionRequest,
) (*model.UpdateDocumentDefaultVersionResult, error) {
	if err := checkOwnDocument(req.Name); err != nil {
		return nil, err
	}
	k, _, err := KindOf(ctx, c, req.Name)
	if err != nil {
		return nil, err
	}

	return objects.RetryOnConflict(ctx, func() (*model.UpdateDocumentDefaultVersionResult, error) {
		return trySetDefaultVersion(ctx, c, k, req)
	})
}

// trySetDefaultVersion makes one attempt to change the default version of a document.
func trySetDefaultVersion(
	ctx context.Context, c *call.Call, k *objects.Kind, req *model.UpdateDocumentDefaultVersionRequest,
) (*model.UpdateDocumentDefaultVersionResult, error) {
	all, byDefault, err := documentVersions(ctx, c, k, req.Name, metadataOnly)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(all, func(v fleet.DefinitionView) bool { return objects.VersionText(v.Version) == req.DocumentVersion })
	if i < 0 {
		return nil, noDocumentVersion(req.Name, req.DocumentVersion)
	}
	wanted := &all[i]
	newest := &all[len(all)-1]

	if k == objects.Freeze && wanted.Version != byDefault {
		return nil, awserr.Unsupported("an older version of a calendar as its default: update the calendar instead")
	}
	// A version of a package that hosts can no longer install must not become the default.
	if err := newExpiry(ctx, c, k, byDefault).check(wanted); err != nil {
		return nil, err
	}

	// Without To, the label is removed, which makes the newest version the default.
	move := fleet.LabelMove{Label: fleet.DefaultLabel, From: objects.LabelledVersion(all, fleet.DefaultLabel)}
	if wanted.Version != newest.Version {
		move.To = wanted.Version
	}
	_, err = objects.Define(ctx, c, k, newest, func(_ *fleet.DefinitionView, ch *objects.Change) error {
		if wanted.Version != byDefault {
			ch.Labels = []fleet.LabelMove{move}
		}
		return nil
	})

	description := &model.DocumentDefaultVersionDescription{
		Name:               req.Name,
		DefaultVersion:     req.DocumentVersion,
		DefaultVersionName: documentInfo(wanted).Name,
	}
	return &model.UpdateDocumentDefaultVersionResult{Description: description}, err
}
