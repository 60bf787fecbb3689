package notification

import (
	"cmp"
	"slices"

	"fleet/node/spec/policy"
)

// MissingForPreset returns the permission that an owner needs to read any event of a preset, or
// "" if they have it.
func MissingForPreset(may *policy.Permissions, preset string) string {
	switch {
	case may.Has(policy.ReadFleet):
	case slices.Contains([]string{"audit", "denial", "warning"}, preset):
		return "Read without limits"
	case slices.Contains([]string{"host", "compliance", "findings"}, preset) && !may.Has(policy.ReadHosts):
		return policy.ReadHosts
	case preset == "parameter" && !may.Has(policy.ReadParameters):
		return policy.ReadParameters
	case slices.Contains([]string{"command", "invocation", "session"}, preset) &&
		!slices.ContainsFunc([]string{policy.ReadCommands, policy.SendCommand, policy.StartSession}, may.Has):
		return policy.ReadCommands
	}
	return ""
}

// MissingForPattern is MissingForPreset for an event pattern.
func MissingForPattern(may *policy.Permissions, pattern string) (needs string) {
	for _, presets := range PresetsByType(pattern) {
		lacks := ""
		for _, preset := range presets {
			lacks = cmp.Or(lacks, MissingForPreset(may, preset))
		}
		if lacks == "" {
			return ""
		}
		needs = cmp.Or(needs, lacks)
	}
	return needs
}
