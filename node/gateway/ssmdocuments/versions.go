package ssmdocuments

// This file finds the version of a document that a request selects. A request has a selector (a
// number, $LATEST or $DEFAULT), a version name, or both. byDefault is the number of the version that
// applies if it has neither. Built-in documents come from the binary, and all others from the servers.

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/objects"
	"fleet/node/lib/awsjson"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/definition"
)

func noDocumentVersion(name, version string) error {
	return awsjson.Errorf(awserr.InvalidDocumentVersion, "document %s has no version %s", name, version)
}

// builtInDocumentVersions returns all versions of a built-in document. The first is the default.
func builtInDocumentVersions(name string) (all []fleet.DefinitionView, _ error) {
	count := max(1, len(document.BuiltinVersions(name))) // without a list of versions, there is only version 1
	for i := range count {
		v, err := commandbuild.BuiltInDocument(fmt.Sprint(name, ":", i+1))
		if err != nil {
			return nil, awsjson.Errorf(objects.Document.Missing, "document %s does not exist", name).WithHint("%s", fleet.HintOf(err))
		}
		all = append(all, *v)
	}
	return all, nil
}

// documentVersions returns all versions of a document, oldest first and each with the
// annotations, and the number of the default one.
func documentVersions(
	ctx context.Context, c *call.Call, k *objects.Kind, name string, contents bool,
) (all []fleet.DefinitionView, byDefault uint32, err error) {
	name = objects.Document.WithoutARN(name)
	if strings.Contains(name, ":") { // the fleet would parse it as a version selector
		return nil, 0, objects.Document.NotFound(name)
	}
	if definition.BuiltIn(name) && k == objects.Document {
		all, err = builtInDocumentVersions(name)
		const defaultVersion = 1
		return all, defaultVersion, err
	}

	req := fleet.DescribeDefinitionsRequest{Type: k.Type, Names: []string{name}, Versions: true, Contents: contents}
	found, err := c.API.Definitions(ctx, req)
	if err != nil {
		return nil, 0, err
	}
	all = found.Definitions
	if len(all) == 0 || all[0].Removed {
		return nil, 0, objects.Document.NotFound(name)
	}

	// Annotations belong to the whole document, but are returned only with its newest version.
	for i := range all {
		all[i].Annotations = all[len(all)-1].Annotations
	}

	// The newest version is the default, unless a label marks another.
	labelled := objects.LabelledVersion(all, fleet.DefaultLabel)
	return all, cmp.Or(labelled, all[0].Newest), nil
}

// selectDocument returns the version that a request selects, and its description.
func selectDocument(
	ctx context.Context, c *call.Call, name, selector, versionName string,
) (*fleet.DefinitionView, *documentDescription, error) {
	k, _, err := KindOf(ctx, c, name)
	if err != nil {
		return nil, nil, err
	}
	v, byDefault, err := SelectVersion(ctx, c, k, name, selector, versionName)
	if err != nil {
		return nil, nil, err
	}
	// The description must also show whether hosts can still install this version of a package.
	return v, newExpiry(ctx, c, k, byDefault).describe(v), nil
}

// SelectVersion returns the version that a request selects, with its content, and the number of the default one.
func SelectVersion(
	ctx context.Context, c *call.Call, k *objects.Kind, name, selector, versionName string,
) (v *fleet.DefinitionView, byDefault uint32, err error) {
	name = objects.Document.WithoutARN(name)

	// The servers can look up a stored document by selector. They know neither version names nor
	// built-in documents, and would misread a name with a colon, which searchVersions rejects.
	needsSearch := versionName != "" || definition.BuiltIn(name) || strings.Contains(name, ":")
	if !needsSearch {
		return fetchVersion(ctx, c, k, name, selector)
	}

	v, byDefault, err = searchVersions(ctx, c, k, name, selector, versionName)
	if err != nil {
		return nil, 0, err
	}
	if definition.BuiltIn(name) && k == objects.Document {
		return v, byDefault, nil
	}

	// The search may have omitted the content, so fetch the version that it found.
	return fetchVersion(ctx, c, k, name, objects.VersionText(v.Version))
}

// fetchVersion returns a version of a stored document with its content, and the number of the default one.
func fetchVersion(ctx context.Context, c *call.Call, k *objects.Kind, name, selector string) (*fleet.DefinitionView, uint32, error) {
	// One request fetches both: "deploy" finds the default version, and "deploy:3" the selected one.
	// Without a selector, the two references are the same.
	reference := strings.TrimSuffix(name+":"+selector, ":")
	references := slices.Compact([]string{name, reference})

	const withContents = true
	found, err := objects.FindVersions(ctx, c.API, k, withContents, references...)
	switch {
	case err != nil:
		return nil, 0, err
	case found[name] == nil:
		return nil, 0, objects.Document.NotFound(name)
	case found[reference] == nil:
		return nil, 0, noDocumentVersion(name, selector)
	}
	return found[reference], found[name].Version, nil
}

// searchVersions returns the oldest version that matches both selector and versionName, and the
// number of the default one. Only packages and built-in documents are returned with their content.
func searchVersions(
	ctx context.Context, c *call.Call, k *objects.Kind, name, selector, versionName string,
) (*fleet.DefinitionView, uint32, error) {
	needsContents := k == objects.Package // hasVersionName reads the manifest
	all, byDefault, err := documentVersions(ctx, c, k, name, needsContents)
	if err != nil {
		return nil, 0, err
	}

	if selector == "" && versionName == "" {
		selector = fleet.SelectDefault
	}
	for i := range all {
		v := &all[i]
		if versionName != "" && !hasVersionName(k, v, versionName) {
			continue
		}
		if selector == "" || selectsDocumentVersion(selector, v, byDefault) {
			return v, byDefault, nil
		}
	}
	return nil, 0, noDocumentVersion(name, strings.TrimSpace(selector+" "+versionName))
}

// hasVersionName reports whether v has an SSM version name. For a package, the version in its manifest also counts.
func hasVersionName(k *objects.Kind, v *fleet.DefinitionView, versionName string) bool {
	if versionName == documentInfo(v).Name {
		return true
	}
	return k == objects.Package && isPackageVersion(v, versionName)
}

func selectsDocumentVersion(selector string, v *fleet.DefinitionView, byDefault uint32) bool {
	switch selector {
	case fleet.SelectNewest:
		return v.Version == v.Newest
	case fleet.SelectDefault:
		return v.Version == byDefault
	}
	return selector == objects.VersionText(v.Version)
}
