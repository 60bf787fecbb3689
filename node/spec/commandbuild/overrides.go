package commandbuild

import (
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
)

// CheckPatchOverrides rejects the URLs that SSM's patch document takes. Hosts download nothing, so they
// would fail, and in a window only when it runs.
func CheckPatchOverrides(parameters map[string][]string) error {
	if slices.ContainsFunc(parameters["BaselineOverride"], isURL) {
		return fleet.Errorf(fleet.Invalid, "BaselineOverride cannot be a URL").
			WithHint("pass the JSON of one baseline, or store the baseline and register it for a patch group")
	}
	if slices.ContainsFunc(parameters["InstallOverrideList"], isURL) {
		return fleet.Errorf(fleet.Invalid, "InstallOverrideList cannot be a URL").
			WithHint("pass the names of the patches, separated by commas")
	}
	return nil
}

// checkTaskOverrides applies CheckPatchOverrides to a task, if it runs a patch document.
func checkTaskOverrides(t *fleet.WindowTask) error {
	name, _ := fleet.CutSelector(document.NameOf(t.Document))
	if t.Patch == "" && !document.Patches(name) {
		return nil
	}
	return CheckPatchOverrides(t.Parameters)
}

func isURL(value string) bool {
	scheme, _, found := strings.Cut(strings.TrimSpace(value), "://")
	return found && slices.Contains([]string{"s3", "http", "https"}, strings.ToLower(scheme))
}
