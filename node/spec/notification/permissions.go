package notification

import (
	"cmp"
	"slices"

	"fleet/node/spec/eventpattern"
	"fleet/node/spec/policy"
)

const parameterChange = "Parameter Store Change"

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

// NamedParameters returns the names in a pattern that matches only changes of parameters.
func NamedParameters(pattern string) []string {
	p, err := eventpattern.Parse([]byte(pattern))
	if err != nil || !slices.Equal(p.Texts("detail-type"), []string{parameterChange}) {
		return nil
	}
	return p.Texts("detail", "name")
}

// MissingForPattern is MissingForPreset for an event pattern, and for each parameter that it names.
func MissingForPattern(may *policy.Permissions, pattern string) (needs string) {
	for _, name := range NamedParameters(pattern) {
		if !may.Has(policy.ReadFleet) && !may.Allows(policy.Request{Operation: policy.ReadParameters, Name: name}) {
			return policy.ReadParameters + " on " + name
		}
	}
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
