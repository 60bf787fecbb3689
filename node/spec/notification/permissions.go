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
	if may.Has(policy.ReadFleet) {
		return ""
	}

	switch preset {
	case "audit", "denial", "warning":
		return "Read without limits"
	case "host", "compliance", "findings":
		if !may.Has(policy.ReadHosts) {
			return policy.ReadHosts
		}
	case "parameter":
		if !may.Has(policy.ReadParameters) {
			return policy.ReadParameters
		}
	case "command", "invocation", "session":
		if !may.Has(policy.ReadCommands) && !may.Has(policy.SendCommand) && !may.Has(policy.StartSession) {
			return policy.ReadCommands
		}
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

	// One readable type of event is enough.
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
