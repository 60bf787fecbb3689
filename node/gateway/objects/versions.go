package objects

import (
	"context"
	"fleet/node/api/client"
	"fleet/node/fleet"
	"slices"
	"strconv"
)

// FindVersions looks up each NAME or NAME:SELECTOR in one request, and omits those that do not
// exist. For a deleted definition, NAME:$LATEST returns the version that records the deletion.
func FindVersions(
	ctx context.Context, api *client.Client, k *Kind, contents bool, references ...string,
) (map[string]*fleet.DefinitionView, error) {
	versions := map[string]*fleet.DefinitionView{}
	if len(references) == 0 { // a request without names would list all definitions
		return versions, nil
	}

	found, err := api.Definitions(ctx, fleet.DescribeDefinitionsRequest{Type: k.Type, Names: references, Contents: contents})
	if err != nil {
		return nil, err
	}

	// The definitions are in the order of the request, without the missing ones.
	missing := map[string]bool{}
	for _, r := range found.Missing {
		missing[r] = true
	}
	references = slices.DeleteFunc(slices.Clone(references), func(r string) bool { return missing[r] })
	if len(references) != len(found.Definitions) {
		return nil, ErrEditConflict // a repeated name changed between two batches
	}
	for i, r := range references {
		versions[r] = &found.Definitions[i]
	}
	return versions, nil
}

// LabelledVersion returns the number of the version that has a label, or 0.
func LabelledVersion(all []fleet.DefinitionView, label string) uint32 {
	if i := slices.IndexFunc(all, func(v fleet.DefinitionView) bool { return slices.Contains(v.Labels, label) }); i >= 0 {
		return all[i].Version
	}
	return 0
}

// VersionText formats a version number, which is a string in SSM.
func VersionText(version uint32) string { return strconv.FormatUint(uint64(version), 10) }

// IsVersionNumber reports whether a version selector is a number, and not a label, $DEFAULT or $LATEST.
func IsVersionNumber(version string) bool {
	_, err := strconv.ParseUint(version, 10, 32)
	return err == nil
}
