package ssmdocuments

// This file returns documents and their descriptions in SSM's form. k is the kind of document, and
// byDefault is the number of its default version. SSM's change calendars have the kind objects.Freeze.

import (
	"context"
	"maps"
	"slices"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/listing"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/operator/platforms"
	"fleet/node/spec/runbook"
)

// documentDescription overrides the model's Parameters to distinguish an empty default value,
// which makes a parameter optional, from no default.
type documentDescription struct {
	model.DocumentDescription
	Parameters []documentParameter `json:",omitzero"`
}

type documentParameter struct {
	model.DocumentParameter
	DefaultValue *string `json:",omitzero"`
}

// describeDocumentVersion describes a version. If this release cannot read it, its status says so.
func describeDocumentVersion(k *objects.Kind, v *fleet.DefinitionView, byDefault uint32) *documentDescription {
	described := &documentDescription{DocumentDescription: model.DocumentDescription{
		Name:            v.Name,
		DisplayName:     v.Annotations[documentDisplayName],
		TargetType:      v.Annotations[documentTargetType],
		Tags:            objects.TagsOf(v),
		Owner:           documentOwner(v),
		Author:          string(v.Operator),
		CreatedDate:     shapes.TimeOf(v.Modified),
		Status:          documentActive,
		DocumentType:    documentTypes[k],
		DocumentFormat:  documentFormat(v),
		Hash:            v.SHA256,
		HashType:        "Sha256",
		VersionName:     documentInfo(v).Name,
		DocumentVersion: objects.VersionText(v.Version),
		LatestVersion:   objects.VersionText(v.Newest),
		DefaultVersion:  objects.VersionText(byDefault),
	}}

	parameters, err := describeDocumentContent(&described.DocumentDescription, k, v.Bytes())
	if err != nil {
		described.Status = "Failed"
		described.StatusInformation = err.Error()
		return described
	}

	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		described.Parameters = append(described.Parameters, describeParameter(name, parameters[name]))
	}
	return described
}

// describeParameter converts a parameter to SSM's form, whose only types are String and StringList.
func describeParameter(name string, declared document.Parameter) documentParameter {
	p := documentParameter{DocumentParameter: model.DocumentParameter{
		Name:        name,
		Description: declared.Description,
		Type:        string(document.String),
	}}
	if declared.Type == document.StringList || declared.Type == document.MapList {
		p.Type = string(document.StringList)
	}
	if declared.Default != nil {
		p.DefaultValue = new(declared.DefaultText())
	}
	return p
}

// describeDocumentContent sets the fields that follow from the content, and returns its parameters.
func describeDocumentContent(
	described *model.DocumentDescription, k *objects.Kind, content []byte,
) (map[string]document.Parameter, error) {
	switch k {
	case objects.Freeze:
		described.DocumentFormat = documentText
		return nil, nil
	case objects.Package:
		return nil, describePackage(described, content)
	case objects.SessionDocument:
		d, err := document.ParseSession(content)
		if err != nil {
			return nil, err
		}
		described.Description = d.Description
		described.SchemaVersion = document.SessionSchema
		return d.Parameters, nil
	case objects.Runbook:
		rb, err := runbook.Parse(content)
		if err != nil {
			return nil, err
		}
		described.Description = rb.Description
		described.SchemaVersion = "0.3"
		return rb.Parameters, nil
	}
	d, err := document.Parse(content)
	if err != nil {
		return nil, err
	}
	described.Description = d.Description
	described.SchemaVersion = d.SchemaVersion
	described.PlatformTypes = documentPlatforms(d)
	return d.Parameters, nil
}

// documentPlatforms returns the platforms on which at least one step can run.
func documentPlatforms(d *document.Document) []string {
	all := []string{document.PlatformWindows, document.PlatformLinux, document.PlatformMacOS}
	return slices.DeleteFunc(all, func(platform string) bool { return !hasStepFor(d, platform) })
}

func hasStepFor(d *document.Document, platform string) bool {
	for _, step := range d.Steps {
		met, _ := step.Precondition.Met(platform)
		if met && platforms.Supports(platform, step.Action) {
			return true
		}
	}
	return false
}

type describeDocumentResult struct{ Document *documentDescription }

func describeDocument(ctx context.Context, c *call.Call, req *model.DescribeDocumentRequest) (*describeDocumentResult, error) {
	_, described, err := selectDocument(ctx, c, req.Name, req.DocumentVersion, req.VersionName)
	return &describeDocumentResult{described}, err
}

func getDocument(ctx context.Context, c *call.Call, req *model.GetDocumentRequest) (*model.GetDocumentResult, error) {
	v, described, err := selectDocument(ctx, c, req.Name, req.DocumentVersion, req.VersionName)
	if err != nil {
		return nil, err
	}

	result := shapes.Convert[model.GetDocumentResult](described)
	content := v.Bytes()
	switch result.DocumentType {
	case documentTypes[objects.Package]:
		content, result.AttachmentsContent, err = packageContent(content)
	case documentTypes[objects.Freeze]:
		content, err = calendarText(v)
		req.DocumentFormat = documentText // a calendar has no other format
	}
	if err != nil {
		return nil, err
	}

	switch req.DocumentFormat {
	case "", result.DocumentFormat:
		result.Content = string(content)
		return &result, nil
	case documentJSON:
		result.Content, err = document.ToJSON(content)
	case documentYAML:
		result.Content, err = document.ToYAML(content)
	default:
		err = unsupportedDocumentFormat(req.DocumentFormat)
	}
	result.DocumentFormat = req.DocumentFormat
	return &result, err
}

func unsupportedDocumentFormat(format string) error {
	return awserr.Unsupported("the DocumentFormat %s: use JSON or YAML", format)
}

func describeDocumentPermission(
	ctx context.Context, c *call.Call, req *model.DescribeDocumentPermissionRequest,
) (*model.DescribeDocumentPermissionResponse, error) {
	if _, _, err := selectDocument(ctx, c, req.Name, "", ""); err != nil {
		return nil, err
	}
	_, _, err := listing.Page[string](c, nil, nil) // the list is always empty, so this only rejects a NextToken
	return &model.DescribeDocumentPermissionResponse{}, err
}

// modifyDocumentPermission can only stop sharing, so it has nothing to change.
func modifyDocumentPermission(
	ctx context.Context, c *call.Call, req *model.ModifyDocumentPermissionRequest,
) (*model.ModifyDocumentPermissionResponse, error) {
	_, _, err := selectDocument(ctx, c, req.Name, req.SharedDocumentVersion, "")
	return &model.ModifyDocumentPermissionResponse{}, err
}
