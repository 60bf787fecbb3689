package commandbuild

import (
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
)

// CheckPatchOverrides rejects the URLs that SSM's patch document takes. Hosts download nothing, so they
// would fail, and in a window only when it runs. It also applies CheckBaselineOverride.
func CheckPatchOverrides(parameters map[string][]string) error {
	if slices.ContainsFunc(parameters["BaselineOverride"], isURL) {
		return fleet.Errorf(fleet.Invalid, "BaselineOverride cannot be a URL").
			WithHint("pass the JSON of one baseline, or store the baseline and register it for a patch group")
	}
	if slices.ContainsFunc(parameters["InstallOverrideList"], isURL) {
		return fleet.Errorf(fleet.Invalid, "InstallOverrideList cannot be a URL").
			WithHint("pass the names of the patches, separated by commas")
	}
	return CheckBaselineOverride(parameters)
}

// CheckBaselineOverride rejects a BaselineOverride with malformed parts that hosts would ignore. Hosts
// report all other errors themselves, once they have replaced any placeholders.
func CheckBaselineOverride(parameters map[string][]string) error {
	for _, text := range parameters["BaselineOverride"] {
		if _, err := definition.ParseBaseline([]byte(text)); err != nil {
			continue
		}
		if _, err := definition.ParseNewBaseline([]byte(text)); err != nil {
			return fleet.Errorf(fleet.Invalid, "BaselineOverride: %w", err)
		}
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
