package ssmdocuments

// This file creates, updates and deletes documents.
//
// SSM's default version changes only on request. fleet's is the newest, unless the label
// "default" pins another. So a document is pinned only while its default version is not
// its newest, and "fleet document put" takes effect at all other times.
//
// In this file, k is the kind of document, and byDefault is the number of its default version. SSM's
// change calendars have the kind objects.Freeze.
//
// A write can be repeated for two reasons. If another writer stores a version first,
// objects.RetryOnConflict builds the change again from a fresh read. If a response is lost, the SDK
// sends its request again. Each write therefore records its request ID (objects.MarkWrite), by which
// that retry finds the version that is already stored (objects.EarlierWrite).

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/lib/awsjson"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/runbooks"
	"fleet/node/spec/definition"
	"fleet/node/spec/distributor"
)

// metadataOnly, as the argument "contents" of a lookup, omits the content of each version.
const metadataOnly = false

// documentResult is the response of CreateDocument and UpdateDocument.
type documentResult struct{ DocumentDescription *documentDescription }

// checkOwnDocument rejects a name that is reserved for built-in documents.
func checkOwnDocument(name string) error {
	if definition.BuiltIn(name) {
		return awsjson.Invalidf(
			"%s: names that begin with AWS-, Amazon- or Fleet- are reserved for built-in documents, which cannot be changed",
			name)
	}
	return nil
}

// checkDocument validates a new version, logs its warnings and returns what to store about it.
func checkDocument(c *call.Call, k *objects.Kind, name, content, format, versionName string) (info documentVersionInfo, _ error) {
	if k == objects.Freeze { // calendarContent validates the text while converting it
		return documentVersionInfo{Name: versionName}, checkCalendarFormat(name, format)
	}

	format = cmp.Or(format, documentJSON)
	if format != documentJSON && format != documentYAML {
		return info, unsupportedDocumentFormat(format)
	}

	if err := checkOwnDocument(name); err != nil {
		return info, err
	}
	notes, err := checkContent(k, name, []byte(content))
	if err != nil {
		return info, err
	}

	isJSON := document.IsJSON([]byte(content))
	if format == documentJSON && !isJSON {
		return info, awsjson.Errorf(badDocumentContent, "the content is not JSON: set DocumentFormat to YAML")
	}
	c.Warn(notes...)
	return documentVersionInfo{Name: versionName, YAML: isJSON && format == documentYAML}, nil
}

// checkContent validates content by the rules of its kind, and returns its warnings.
func checkContent(k *objects.Kind, name string, content []byte) ([]string, error) {
	switch k {
	case objects.Runbook:
		_, notes, err := runbooks.Check(name, content)
		err = awserr.Recode(err, fleet.Invalid, badDocumentContent)
		return notes, awserr.Recode(err, fleet.TooLarge, "MaxDocumentSizeExceeded")
	case objects.Package:
		_, err := distributor.ParseManifest(content)
		return nil, err
	case objects.SessionDocument:
		d, err := document.ParseSession(content)
		if err != nil {
			return nil, err
		}
		return operator.Map(d.Warnings, func(warning string) string { return name + ":" + warning }), nil
	}

	if _, err := document.Parse(content); err != nil {
		return nil, err
	}
	_, notes, err := definitions.CheckDocument(name, content)
	return notes, err
}

// describeEarlierWrite returns the response to a retry, whose first attempt has already stored version.
func describeEarlierWrite(ctx context.Context, c *call.Call, k *objects.Kind, name string, version uint32) (*documentResult, error) {
	const anyVersionName = ""
	v, byDefault, err := SelectVersion(ctx, c, k, name, objects.VersionText(version), anyVersionName)
	if err != nil {
		return nil, err
	}
	return &documentResult{describeDocumentVersion(k, v, byDefault)}, nil
}

func setDocumentContent(
	ctx context.Context, c *call.Call, k *objects.Kind, old *fleet.DefinitionView, ch *objects.Change, content []byte,
) error {
	objects.MarkWrite(c, ch)
	ch.Content = content
	if k == objects.Runbook {
		return setRunbookAttributes(ctx, c, old, ch)
	}
	return nil
}

// requireUnusedName checks that no document of any type has the name. It returns the "previous version"
// that objects.Define requires: a placeholder with the last version number of a deleted document, if any.
// If an earlier attempt at this request has created the document, it returns that instead.
func requireUnusedName(ctx context.Context, c *call.Call, k *objects.Kind, name string) (*fleet.DefinitionView, error) {
	_, exists, err := KindOf(ctx, c, name)
	if err != nil {
		return nil, err
	}
	newest, err := definitions.Newest(ctx, c.API, k.Type, metadataOnly, name)
	if err != nil {
		return nil, err
	}

	old, known := newest[name]
	if objects.EarlierWrite(c, &old) != 0 {
		return &old, nil
	}
	stored := known && !old.Removed
	if exists || stored {
		return nil, awsjson.Errorf("DocumentAlreadyExists", "document %s already exists", name)
	}
	return &fleet.DefinitionView{Name: name, Version: old.Version, Removed: true}, nil
}

func (s *Service) createDocument(ctx context.Context, c *call.Call, req *model.CreateDocumentRequest) (*documentResult, error) {
	k, err := kindOfDocumentType(cmp.Or(req.DocumentType, documentTypeCommand))
	if err != nil {
		return nil, err
	}
	info, err := checkDocument(c, k, req.Name, req.Content, req.DocumentFormat, req.VersionName)
	if err != nil {
		return nil, err
	}

	// For a package, storedContent uploads the archives. That is too slow to do under the lock, so
	// check the name now to avoid a useless upload, and again once the lock is held.
	if k == objects.Package {
		if _, err := requireUnusedName(ctx, c, k, req.Name); err != nil {
			return nil, err
		}
	}
	content, err := s.storedContent(ctx, c, k, req.Name, req.Content, req.VersionName, req.Attachments)
	if err != nil {
		return nil, err
	}

	unlock := c.Objects.Lock(req.Name)
	defer unlock()
	return objects.RetryOnConflict(ctx, func() (*documentResult, error) {
		return tryCreateDocument(ctx, c, k, req, content, info)
	})
}

// tryCreateDocument makes one attempt to store validated content as a new document.
func tryCreateDocument(
	ctx context.Context, c *call.Call, k *objects.Kind, req *model.CreateDocumentRequest, content []byte, info documentVersionInfo,
) (*documentResult, error) {
	old, err := requireUnusedName(ctx, c, k, req.Name)
	if err != nil {
		return nil, err
	}
	if version := objects.EarlierWrite(c, old); version != 0 {
		return describeEarlierWrite(ctx, c, k, req.Name, version)
	}

	v, err := objects.Define(ctx, c, k, old, func(old *fleet.DefinitionView, ch *objects.Change) error {
		if err := setDocumentContent(ctx, c, k, old, ch, content); err != nil {
			return err
		}
		keepCalendarSource(k, old, ch, req.Content)
		ch.Annotate(documentDisplayName, req.DisplayName)
		ch.Annotate(documentTargetType, req.TargetType)
		ch.Annotate(documentVersionKey+objects.VersionText(old.Version+1), info)
		return awserr.Recode(ch.Tag(nil, req.Tags), fleet.Invalid, awsjson.Validation)
	})
	if err != nil {
		return nil, err
	}
	return &documentResult{describeDocumentVersion(k, v, v.Version)}, nil
}

func (s *Service) updateDocument(ctx context.Context, c *call.Call, req *model.UpdateDocumentRequest) (*documentResult, error) {
	k, exists, err := KindOf(ctx, c, req.Name)
	if err != nil {
		return nil, err
	}
	if !exists { // its content cannot be checked without its type
		return nil, missingDocumentError(ctx, c, k, req.Name)
	}

	info, err := checkDocument(c, k, req.Name, req.Content, req.DocumentFormat, req.VersionName)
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

// deleteDocument needs no Force, just as SSM does not for a Command document.
func deleteDocument(ctx context.Context, c *call.Call, req *model.DeleteDocumentRequest) (*model.DeleteDocumentResult, error) {
	if err := checkOwnDocument(req.Name); err != nil {
		return nil, err
	}
	k, _, err := KindOf(ctx, c, req.Name)
	if err != nil {
		return nil, err
	}
	return &model.DeleteDocumentResult{}, objects.Remove(ctx, c, k, req.Name)
}
