package ssmdocuments

// SSM's default version changes only on request. fleet's is the newest, unless the label
// "default" pins another. So a document is pinned only while its default version is not
// its newest, and "fleet document put" takes effect at all other times.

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

// documentResult is the response of CreateDocument and UpdateDocument.
type documentResult struct{ DocumentDescription *documentDescription }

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
	format = cmp.Or(format, documentJSON)
	if format != documentJSON && format != documentYAML {
		return info, unsupportedDocumentFormat(format)
	}

	var notes []string
	var err error
	switch k {
	case objects.Runbook:
		_, notes, err = runbooks.Check(name, []byte(content))
		err = awserr.Recode(err, fleet.Invalid, badDocumentContent)
		err = awserr.Recode(err, fleet.TooLarge, "MaxDocumentSizeExceeded")
	case objects.Package:
		_, err = distributor.ParseManifest([]byte(content))
	case objects.SessionDocument:
		var d *document.Session
		if d, err = document.ParseSession([]byte(content)); err == nil {
			notes = operator.Map(d.Warnings, func(warning string) string { return name + ":" + warning })
		}
	default:
		if _, err = document.Parse([]byte(content)); err == nil {
			_, notes, err = definitions.CheckDocument(name, []byte(content))
		}
	}
	if nameErr := checkOwnDocument(name); nameErr != nil {
		return info, nameErr
	}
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

// writtenDocument returns the response to a retry.
func writtenDocument(ctx context.Context, c *call.Call, k *objects.Kind, name string, version uint32) (*documentResult, error) {
	v, byDefault, err := SelectVersion(ctx, c, k, name, objects.VersionText(version), "")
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
		return settleRunbook(ctx, c, old, ch)
	}
	return nil
}

// unusedDocument returns the placeholder for objects.Define, or an error if a document of any type has the name.
// For a retry, it returns the document that the first attempt created.
func unusedDocument(ctx context.Context, c *call.Call, k *objects.Kind, name string) (*fleet.DefinitionView, error) {
	_, exists, err := KindOf(ctx, c, name)
	if err != nil {
		return nil, err
	}
	newest, err := definitions.Newest(ctx, c.API, k.Type, false, name)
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

	if k == objects.Package { // fail before the upload, which is too slow to hold the lock
		if _, err := unusedDocument(ctx, c, k, req.Name); err != nil {
			return nil, err
		}
	}
	content, err := s.storedContent(ctx, c, k, req.Name, req.Content, req.VersionName, req.Attachments)
	if err != nil {
		return nil, err
	}

	defer c.Objects.Lock(req.Name)()
	return objects.RetryOnConflict(ctx, func() (*documentResult, error) {
		old, err := unusedDocument(ctx, c, k, req.Name)
		if err != nil {
			return nil, err
		}
		if version := objects.EarlierWrite(c, old); version != 0 {
			return writtenDocument(ctx, c, k, req.Name, version)
		}

		v, err := objects.Define(ctx, c, k, old, func(old *fleet.DefinitionView, ch *objects.Change) error {
			if err := setDocumentContent(ctx, c, k, old, ch, content); err != nil {
				return err
			}
			ch.Annotate(documentDisplayName, req.DisplayName)
			ch.Annotate(documentTargetType, req.TargetType)
			ch.Annotate(documentVersionKey+objects.VersionText(old.Version+1), info)
			return awserr.Recode(ch.Tag(nil, req.Tags), fleet.Invalid, awsjson.Validation)
		})
		if err != nil {
			return nil, err
		}
		return &documentResult{describeDocumentVersion(k, v, v.Version)}, nil
	})
}

func (s *Service) updateDocument(ctx context.Context, c *call.Call, req *model.UpdateDocumentRequest) (*documentResult, error) {
	k, exists, err := KindOf(ctx, c, req.Name)
	if err != nil {
		return nil, err
	}
	if !exists { // its content cannot be checked without its type
		_, _, err := documentVersions(ctx, c, k, req.Name, false)
		return nil, cmp.Or(checkOwnDocument(req.Name), err, error(objects.ErrEditConflict))
	}

	info, err := checkDocument(c, k, req.Name, req.Content, req.DocumentFormat, req.VersionName)
	if err != nil {
		return nil, err
	}
	content, err := s.storedContent(ctx, c, k, req.Name, req.Content, req.VersionName, req.Attachments)
	if err != nil {
		return nil, err
	}

	defer c.Objects.Lock(req.Name)()
	return objects.RetryOnConflict(ctx, func() (*documentResult, error) {
		all, byDefault, err := documentVersions(ctx, c, k, req.Name, false)
		if err != nil {
			return nil, err
		}
		old := &all[len(all)-1]
		if version := objects.EarlierWrite(c, old); version != 0 {
			return writtenDocument(ctx, c, k, req.Name, version)
		}

		targetType := cmp.Or(req.TargetType, old.Annotations[documentTargetType])
		displayName := old.Annotations[documentDisplayName]
		if c.Has("DisplayName") {
			displayName = req.DisplayName
		}

		was := documentInfo(old)
		sameContent := old.SHA256 == fleet.Sum(content).String() && info.YAML == was.YAML
		sameName := info.Name == "" || info.Name == was.Name
		sameMetadata := displayName == old.Annotations[documentDisplayName] && targetType == old.Annotations[documentTargetType]
		hasNewName := func(v fleet.DefinitionView) bool { return documentInfo(&v).Name == info.Name }
		switch {
		case !selectsDocumentVersion(cmp.Or(req.DocumentVersion, fleet.SelectNewest), old, byDefault):
			return nil, awsjson.Errorf(awserr.InvalidDocumentVersion,
				"only the latest version of document %s can be updated, which is %d", req.Name, old.Version)
		case sameContent && sameName && sameMetadata:
			return nil, awsjson.Errorf("DuplicateDocumentContent",
				"version %d of document %s has the same content and metadata", old.Version, req.Name)
		case info.Name != "" && slices.ContainsFunc(all, hasNewName):
			return nil, awsjson.Errorf("DuplicateDocumentVersionName",
				"document %s already has a version named %s", req.Name, info.Name)
		}

		v, err := objects.Define(ctx, c, k, old, func(old *fleet.DefinitionView, ch *objects.Change) error {
			if err := setDocumentContent(ctx, c, k, old, ch, content); err != nil {
				return err
			}
			// Pin the current default, or the new version would replace it.
			if objects.LabelledVersion(all, fleet.DefaultLabel) == 0 {
				ch.Labels = []fleet.LabelMove{{Label: fleet.DefaultLabel, To: byDefault}}
			}
			forgetDocumentVersions(all, ch)
			ch.Annotate(documentDisplayName, displayName)
			ch.Annotate(documentTargetType, targetType)
			ch.Annotate(documentVersionKey+objects.VersionText(old.Version+1), info)
			return nil
		})
		if err != nil {
			return nil, err
		}
		return &documentResult{describeDocumentVersion(k, v, byDefault)}, nil
	})
}

// forgetDocumentVersions removes the annotations of versions that the fleet no longer keeps.
func forgetDocumentVersions(kept []fleet.DefinitionView, ch *objects.Change) {
	for key := range kept[0].Annotations {
		number, ofVersion := strings.CutPrefix(key, documentVersionKey)
		if ofVersion && !slices.ContainsFunc(kept, func(v fleet.DefinitionView) bool { return objects.VersionText(v.Version) == number }) {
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
		all, byDefault, err := documentVersions(ctx, c, k, req.Name, false)
		if err != nil {
			return nil, err
		}
		i := slices.IndexFunc(all, func(v fleet.DefinitionView) bool { return objects.VersionText(v.Version) == req.DocumentVersion })
		if i < 0 {
			return nil, noDocumentVersion(req.Name, req.DocumentVersion)
		}
		v := &all[i]
		if err := checkArchivesKept(k, v, byDefault); err != nil {
			return nil, err
		}

		_, err = objects.Define(ctx, c, k, &all[len(all)-1], func(newest *fleet.DefinitionView, ch *objects.Change) error {
			move := fleet.LabelMove{Label: fleet.DefaultLabel, From: objects.LabelledVersion(all, fleet.DefaultLabel)}
			// Without To, the label is removed, which makes the newest version the default.
			if v.Version != newest.Version {
				move.To = v.Version
			}
			if v.Version != byDefault {
				ch.Labels = []fleet.LabelMove{move}
			}
			return nil
		})
		return &model.UpdateDocumentDefaultVersionResult{Description: &model.DocumentDefaultVersionDescription{
			Name: req.Name, DefaultVersion: req.DocumentVersion, DefaultVersionName: documentInfo(v).Name,
		}}, err
	})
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
