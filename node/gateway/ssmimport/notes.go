package ssmimport

// This file reports the fields of exported objects that have no effect in a fleet.

import (
	"slices"

	"fleet/node/gateway/fields"
	"fleet/node/gateway/shapes"
	"fleet/node/spec/notification"
)

// fieldNotes returns the warnings that an operation of the gateway would give for the fields of an exported
// object, and one for each field that it would reject.
func fieldNotes(operation string, exported any) []string {
	support := fields.Of(operation)
	values := shapes.Convert[map[string]any](exported)

	notes := support.Warnings(values)
	for _, path := range support.Rejected {
		if shapes.IsSet(values, path) {
			notes = append(notes, path+" is not supported, and is omitted")
		}
	}
	return notes
}

// noteDestinations reports the buckets, topics and log groups of a job as the gateway does, for a fleet
// without notifications. prefix starts each text.
func (a *Account) noteDestinations(about, prefix string, d notification.Destinations) {
	const recurs = false // it matters only once a notification exists
	for _, gap := range d.Gaps(nil, recurs) {
		a.differs(about, gap.Remedy, prefix+gap.Destination+" "+gap.Reason)
	}
}

// prefixed returns a copy of texts, each starting with prefix.
func prefixed(prefix string, texts []string) []string {
	texts = slices.Clone(texts)
	for i := range texts {
		texts[i] = prefix + texts[i]
	}
	return texts
}
