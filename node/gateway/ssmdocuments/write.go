package ssmdocuments

// This file creates and deletes documents, and has the steps that update.go shares.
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

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/lib/awsjson"
	"fleet/node/operator/definitions"
)

// metadataOnly, as the argument "contents" of a lookup, omits the content of each version.
const metadataOnly = false

// documentResult is the response of CreateDocument and UpdateDocument.
type documentResult struct{ DocumentDescription *documentDescription }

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
	info, err := checkDocument(ctx, c, k, req.Name, req.Content, req.DocumentFormat, req.VersionName)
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
