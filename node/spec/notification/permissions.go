package notification

// A notification selects events by presets, which are named groups such as "host", or by an event
// pattern. It sends only the events that its owner may read. This file finds the permission that
// an owner lacks for such a selection.

import (
	"cmp"
	"slices"

	"fleet/node/spec/eventpattern"
	"fleet/node/spec/policy"
)

// parameterChange is the detail-type of the events about parameters.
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

// MissingForPattern returns a permission that an owner lacks for an event pattern, or "". The owner
// must be able to read every parameter that the pattern names, and at least one of the event types
// that it matches.
func MissingForPattern(may *policy.Permissions, pattern string) string {
	for _, name := range NamedParameters(pattern) {
		if !may.Has(policy.ReadFleet) && !may.Allows(policy.Request{Operation: policy.ReadParameters, Name: name}) {
			return policy.ReadParameters + " on " + name
		}
	}

	firstMissing := ""
	for _, presets := range PresetsByType(pattern) {
		missing := missingForEventType(may, presets)
		if missing == "" {
			return ""
		}
		firstMissing = cmp.Or(firstMissing, missing)
	}
	return firstMissing
}

// missingForEventType returns the first permission that an owner lacks for one type of event, or "".
// A type requires the permissions of all the presets that can match it.
func missingForEventType(may *policy.Permissions, presets []string) string {
	for _, preset := range presets {
		if missing := MissingForPreset(may, preset); missing != "" {
			return missing
		}
	}
	return ""
}
