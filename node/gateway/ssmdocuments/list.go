package ssmdocuments

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/gateway/call"
	"fleet/node/gateway/listing"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/operator"
	"fleet/node/spec/commandbuild"
	"fleet/node/ssm"
)

// A listedDocument is the default version of a document.
type listedDocument struct {
	*fleet.DefinitionView
	kind *objects.Kind
}

func (d listedDocument) describe() *documentDescription {
	return describeDocumentVersion(d.kind, d.DefinitionView, d.Version)
}

// documentFilters has the keys of ListDocuments, except for tags.
var documentFilters = listing.Filters[listedDocument]{
	"Name": func(v *listedDocument) []string { return listing.PrefixesOf(v.Name) },
	"Owner": func(v *listedDocument) []string { // in lower case
		if documentOwner(v.DefinitionView) == documentAmazon {
			return []string{"all", "amazon"}
		}
		return []string{"all", "self", "private", ssm.Account}
	},
	"DocumentType":  func(v *listedDocument) []string { return []string{documentTypes[v.kind]} },
	"TargetType":    func(v *listedDocument) []string { return []string{v.Annotations[documentTargetType]} },
	"PlatformTypes": func(v *listedDocument) []string { return v.describe().PlatformTypes },
}

func filterDocuments(all []listedDocument, f model.DocumentKeyValuesFilter) ([]listedDocument, error) {
	if strings.HasPrefix(f.Key, shapes.TagPrefix) {
		return slices.DeleteFunc(all, func(v listedDocument) bool {
			value, tagged := v.Annotations[f.Key]
			wanted := len(f.Values) == 0 || slices.Contains(f.Values, value)
			return !tagged || !wanted
		}), nil
	}
	if f.Key == "Owner" {
		f.Values = operator.Map(f.Values, strings.ToLower)
	}
	return documentFilters.Keep(all, f.Key, f.Values, ssm.InvalidFilterKey)
}

// allDocuments returns the stored documents of every kind, followed by the built-in ones.
func allDocuments(ctx context.Context, c *call.Call) ([]listedDocument, error) {
	var all []listedDocument
	taken := map[string]bool{}
	for _, k := range documentKinds {
		const withContents = true
		stored, err := objects.List(ctx, c, k, withContents)
		if err != nil {
			return nil, err
		}

		for _, v := range stored {
			if isDocument(k, &v) && !taken[v.Name] { // an earlier kind hides a later one with the same name
				taken[v.Name] = true
				all = append(all, listedDocument{&v, k})
			}
		}
	}

	for _, name := range document.BuiltinNames() {
		v, err := commandbuild.BuiltInDocument(name)
		if err != nil {
			return nil, err
		}
		all = append(all, listedDocument{v, objects.Document})
	}
	return all, nil
}

func listDocuments(ctx context.Context, c *call.Call, req *model.ListDocumentsRequest) (*model.ListDocumentsResult, error) {
	all, err := allDocuments(ctx, c)
	if err != nil {
		return nil, err
	}

	// DocumentFilterList is the older form of Filters, with one value for each key.
	for _, f := range req.DocumentFilterList {
		req.Filters = append(req.Filters, model.DocumentKeyValuesFilter{Key: f.Key, Values: []string{f.Value}})
	}
	for _, f := range req.Filters {
		if all, err = filterDocuments(all, f); err != nil {
			return nil, err
		}
	}

	page, next, err := listing.Page(c, all, func(v *listedDocument) string { return v.Name })
	if err != nil {
		return nil, err
	}
	identifiers := operator.Map(page, func(v listedDocument) model.DocumentIdentifier {
		return shapes.Convert[model.DocumentIdentifier](v.describe())
	})
	return &model.ListDocumentsResult{NextToken: next, DocumentIdentifiers: identifiers}, nil
}

func listDocumentVersions(
	ctx context.Context, c *call.Call, req *model.ListDocumentVersionsRequest,
) (*model.ListDocumentVersionsResult, error) {
	k, _, err := KindOf(ctx, c, req.Name)
	if err != nil {
		return nil, err
	}
	const withContents = true
	all, byDefault, err := documentVersions(ctx, c, k, req.Name, withContents)
	if err != nil {
		return nil, err
	}

	// listing.Page sorts by ascending text, so invert the version number and pad it with zeros.
	newestFirst := func(v *fleet.DefinitionView) string { return fmt.Sprintf("%010d", math.MaxUint32-v.Version) }
	page, next, err := listing.Page(c, all, newestFirst)
	if err != nil {
		return nil, err
	}

	expiry := newExpiry(ctx, c, k, byDefault)
	versions := operator.Map(page, func(v fleet.DefinitionView) model.DocumentVersionInfo {
		info := shapes.Convert[model.DocumentVersionInfo](expiry.describe(&v))
		info.IsDefaultVersion = v.Version == byDefault
		return info
	})
	return &model.ListDocumentVersionsResult{NextToken: next, DocumentVersions: versions}, nil
}
