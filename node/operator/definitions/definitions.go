// Package definitions reads and changes versioned definitions: documents, parameters,
// grants, rules and baselines.
//
// A reference is NAME or NAME:SELECTOR, where the selector is a version number or a label, as in
// deploy:3 or deploy:stable. Deleting a definition leaves a tombstone: a version with Removed set.
package definitions

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/definition"
	"fleet/node/spec/nodeset"
)

// Noun returns the word for a definition type in messages and CLI commands.
func Noun(typ string) string {
	if typ == definition.Parameter {
		return "param"
	}
	return TypeName(typ)
}

// TypeName returns a definition type's name in prose, such as "parameter" or "rule".
func TypeName(typ string) string { return definition.Of(typ).Noun }

// Plural returns the plural of TypeName.
func Plural(typ string) string { return definition.Of(typ).Plural() }

// Command returns the CLI command that manages a definition type, such as "fleet param".
func Command(typ string) string { return "fleet " + definition.Of(typ).Command }

// IsSecret reports whether attributes are those of a SecureString parameter.
func IsSecret(attributes map[string]string) bool {
	return attributes[definition.ParameterType] == definition.TypeSecureString
}

// CheckSecret returns an error unless name is an existing secret parameter. Unlike the
// leader's error, it omits a name that is not found, in case the user passed the secret itself
// and it starts with a slash.
func CheckSecret(ctx context.Context, api *client.Client, name string) error {
	v, err := Find(ctx, api, definition.Parameter, name)
	switch kind := fleet.KindOf(err); {
	case err == nil && !IsSecret(v.Attributes):
		return fleet.Errorf(fleet.Conflict, "parameter %s is not a secret", v.Name).
			WithHint("remove it, and store it again with: fleet param put %s --secret", v.Name)
	case fleet.NewerObject.In(err):
		return err
	case kind == fleet.NotFound, kind == fleet.Invalid:
		return fleet.Errorf(fleet.NotFound, "there is no such parameter").
			WithHint(`store the value with "fleet param put /PATH --secret", and specify that path; what you specified is not shown, in case it is the secret`)
	case kind == fleet.Denied:
		return fleet.Errorf(fleet.Denied, "the parameter is outside your roles").WithHint("see what they allow with: fleet whoami")
	}
	return err
}

// Find finds one version for reading. As in SSM, a top-level parameter is
// found with or without its leading slash. If this release cannot read the version,
// the error has the cause fleet.NewerObject.
func Find(ctx context.Context, api *client.Client, typ string, asked string) (*fleet.DefinitionView, error) {
	v, err := FindVerbatim(ctx, api, typ, asked)
	if err != nil {
		return nil, err
	}

	if unreadable := definition.Inspect(typ, v); unreadable != nil {
		return nil, unreadable.Err()
	}
	return v, nil
}

// FindVerbatim is Find for a caller that does not decode the version, which may be unreadable.
func FindVerbatim(ctx context.Context, api *client.Client, typ string, asked string) (*fleet.DefinitionView, error) {
	return lookUp(ctx, api, typ, asked, typ == definition.Parameter)
}

// exactSpelling is the argument eitherSpelling of lookUp for a name that must match as it is.
const exactSpelling = false

// lookUp finds one version. If the name does not exist, the error suggests
// a similar one. With eitherSpelling, a parameter also matches with or without its leading slash.
func lookUp(ctx context.Context, api *client.Client, typ string, asked string, eitherSpelling bool) (*fleet.DefinitionView, error) {
	found, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: typ, Names: []string{asked}, Contents: true})
	if err != nil {
		return nil, err
	}
	if len(found.Definitions) == 1 && !found.Definitions[0].Removed {
		return &found.Definitions[0], nil
	}

	// The list of all names shows whether the version or the name is missing.
	name, selector := fleet.CutSelector(asked)
	noun := Noun(typ)
	all, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: typ})
	if err != nil {
		return nil, err
	}
	names := Names(all.Definitions)
	if slices.Contains(names, name) {
		return nil, fleet.Errorf(fleet.NotFound, "%s %s has no version %q", noun, name, selector).Because(fleet.NoSuchVersion).
			WithHint("list them with: fleet %s versions %s", noun, name)
	}
	if other := definition.OtherSpelling(name); eitherSpelling && slices.Contains(names, other) {
		versionSuffix := asked[len(name):]
		return lookUp(ctx, api, typ, other+versionSuffix, exactSpelling)
	}

	hint := fmt.Sprintf("list them with: %s ls", Command(typ))
	if similar := nodeset.Nearest(names, name); similar != "" {
		hint = fmt.Sprintf("did you mean %s? %s", similar, hint)
	}
	missing := fleet.Errorf(fleet.NotFound, "%s %q not found", noun, name).WithHint("%s", hint)
	if len(found.Definitions) == 1 { // a tombstone
		missing.Err = errRemoved
	}
	return nil, missing
}

// errRemoved is wrapped by errors about a definition that has been deleted.
var errRemoved = errors.New("") // no text, so that it adds nothing to the message

// Store lets package commandbuild look up the definitions that a command refers to.
func Store(ctx context.Context, api *client.Client) commandbuild.Store { return store{ctx, api} }

type store struct {
	ctx context.Context
	api *client.Client
}

func (s store) Find(typ, reference string) (*fleet.DefinitionView, error) {
	return Find(s.ctx, s.api, typ, reference)
}

// Names returns the name of each version.
func Names(all []fleet.DefinitionView) []string {
	return operator.Map(all, func(v fleet.DefinitionView) string { return v.Name })
}

// Newest returns the newest version of each name that has one. That version may be a
// tombstone, with Removed set.
func Newest(ctx context.Context, api *client.Client, typ string, contents bool, names ...string) (map[string]fleet.DefinitionView, error) {
	newest := map[string]fleet.DefinitionView{}
	if len(names) == 0 {
		return newest, nil
	}

	req := fleet.DescribeDefinitionsRequest{Type: typ, Contents: contents}
	req.Names = operator.Map(names, func(name string) string { return name + ":" + fleet.SelectNewest })
	found, err := api.Definitions(ctx, req)
	if err != nil {
		return nil, err
	}
	for _, v := range found.Definitions {
		newest[v.Name] = v
	}
	return newest, nil
}

// Versions returns all versions of a name, oldest first.
func Versions(ctx context.Context, api *client.Client, typ, name string) ([]fleet.DefinitionView, error) {
	if _, selector := fleet.CutSelector(name); selector != "" {
		return nil, operator.Usagef("invalid name %q: expected a name without a version", name)
	}

	all, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: typ, Names: []string{name}, Versions: true, Contents: true})
	if err != nil {
		return nil, err
	}
	if len(all.Definitions) == 0 {
		// lookUp is called only for its error, which suggests a similar name.
		if _, err := lookUp(ctx, api, typ, name, exactSpelling); err != nil {
			return nil, err
		}
		return nil, fleet.Errorf(fleet.Conflict, "%s %s was created just now", Noun(typ), name).WithHint("try again")
	}
	return all.Definitions, nil
}

// Pair returns the two versions to compare. Up to two selectors, each a number or a
// label, replace the defaults: the version before the newest, and the newest.
func Pair(ctx context.Context, api *client.Client, typ, name string, selectors []string) (from, to *fleet.DefinitionView, err error) {
	all, err := Versions(ctx, api, typ, name)
	if err != nil {
		return nil, nil, err
	}
	if len(all) == 1 && len(selectors) == 0 {
		return nil, nil, fleet.Errorf(fleet.NotFound, "%s %s has only one version", Noun(typ), name)
	}

	toIndex := len(all) - 1
	fromIndex := max(0, toIndex-1)
	if len(selectors) > 0 {
		if fromIndex, err = indexOfVersion(all, typ, name, selectors[0]); err != nil {
			return nil, nil, err
		}
	}
	if len(selectors) > 1 {
		if toIndex, err = indexOfVersion(all, typ, name, selectors[1]); err != nil {
			return nil, nil, err
		}
	}
	return &all[fromIndex], &all[toIndex], nil
}

// indexOfVersion finds the version with a number or label. typ and name appear in the error.
func indexOfVersion(versions []fleet.DefinitionView, typ, name, selector string) (int, error) {
	for i, v := range versions {
		if fmt.Sprint(v.Version) == selector || slices.Contains(v.Labels, selector) {
			return i, nil
		}
	}
	return 0, fleet.Errorf(fleet.NotFound, "%s %s has no version %q", Noun(typ), name, selector).Because(fleet.NoSuchVersion).
		WithHint("list them with: fleet %s versions %s", Noun(typ), name)
}

// DiffTexts returns the texts by which versions are compared: the attributes, one per line,
// and the content. For a secret, a digest replaces the content.
func DiffTexts(v *fleet.DefinitionView) [2]string {
	var attributes strings.Builder
	for _, k := range slices.Sorted(maps.Keys(v.Attributes)) {
		attributes.WriteString(k + ": " + v.Attributes[k] + "\n")
	}

	content := string(v.Bytes())
	if IsSecret(v.Attributes) {
		content = fmt.Sprintf("sealed %.12s\n", v.SHA256)
	}
	return [2]string{attributes.String(), content}
}

// Label moves labels to the version NAME[:VERSION], by default the newest, or removes them.
func Label(ctx context.Context, api *client.Client, typ, reference string, labels []string, remove bool) (changed bool, err error) {
	name, selector := fleet.CutSelector(reference)
	versions, err := Versions(ctx, api, typ, name)
	if err != nil {
		return false, err
	}
	newest := versions[len(versions)-1].Version
	versionOf := versionsByLabel(versions)

	to, ok := selectVersion(selector, newest, versionOf)
	if !ok {
		return false, fleet.Errorf(fleet.NotFound, "%s %s has no version %q", Noun(typ), name, selector).Because(fleet.NoSuchVersion)
	}
	if remove {
		to = noVersion
	}

	item := fleet.DefineItem{Name: name, Expect: newest}
	for _, label := range slices.Compact(slices.Sorted(slices.Values(labels))) {
		if from := versionOf[label]; from != to {
			item.Labels = append(item.Labels, fleet.LabelMove{Label: label, From: from, To: to})
		}
	}
	if len(item.Labels) == 0 {
		return false, nil
	}
	_, err = api.Define(ctx, typ, []client.Change{{DefineItem: item}})
	return true, err
}

// noVersion is the version of a label that is not set. Moving a label there removes it.
const noVersion = 0

func versionsByLabel(versions []fleet.DefinitionView) map[string]uint32 {
	versionOf := map[string]uint32{}
	for _, v := range versions {
		for _, label := range v.Labels {
			versionOf[label] = v.Version
		}
	}
	return versionOf
}

// selectVersion resolves a selector that is empty, a label or a number. It accepts any number,
// because the voters reject a label on a version that does not exist.
func selectVersion(selector string, newest uint32, versionOf map[string]uint32) (_ uint32, ok bool) {
	if selector == "" {
		return newest, true
	}
	if labeled := versionOf[selector]; labeled != noVersion {
		return labeled, true
	}
	number, err := strconv.ParseUint(selector, 10, 32)
	if err != nil {
		return noVersion, false
	}
	return uint32(number), true
}

// Remove deletes definitions with all their versions. gone has a NotFound error for
// each name that was already deleted.
func Remove(ctx context.Context, api *client.Client, typ string, names []string) (gone []error, err error) {
	var changes []client.Change
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		if _, selector := fleet.CutSelector(name); selector != "" {
			return gone, operator.Usagef("%q: cannot delete a single version", name).
				WithHint("delete all versions with: fleet %s rm %s", Noun(typ), strings.Split(name, ":")[0])
		}

		v, err := lookUp(ctx, api, typ, name+":"+fleet.SelectNewest, exactSpelling)
		if errors.Is(err, errRemoved) {
			gone = append(gone, err)
			continue
		}
		if err != nil {
			return gone, err
		}
		changes = append(changes, client.Change{DefineItem: fleet.DefineItem{Name: v.Name, Expect: v.Newest, Remove: true}})
	}

	_, err = api.Define(ctx, typ, changes)
	return gone, err
}
