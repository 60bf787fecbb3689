package notification

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"fleet/node/spec/eventpattern"
	"fleet/node/spec/nodeset"
)

// The keys that events have at the top level, in "detail", and in "detail.record". A test in
// node/feature/events compares them with the events.
var (
	EnvelopeKeys = strings.Fields("account detail detail-type id region resources source time version")
	DetailKeys   = strings.Fields(`
		Action Definition DefinitionVersion EndTime ExecutedBy ExecutionId StartTime Status StepName Time access approvers
		association-cwe-version association-id association-name association-status-aggregated-count association-version code
		command command-id comment compliance-status compliance-type creation-date description detailed-status document-name
		document-version duration emergency end-time execution-id execution-summary exit-code expire-after failure findings fleet-id
		host-labels host-name host-names instance-association-cwe-version instance-id labels last-execution-date last-runtime
		last-seen last-successful-execution-date last-updated-date lead message name notification operation operator
		parameter-name parameters parent-execution-id patch-baseline-id policy-type reason record remedy
		requested-date-time requester required-approvals resource-id
		resource-type role rule run-id schedule-expression session-id severity source-ip start-time status status-details summary
		targets task-execution-id task-name type url user window-execution-id window-id window-name`)
	RecordKeys = strings.Fields("Action Address Count Detail Epoch Hosts Index Kind Observed Operator Outcome Parameters Parent Prev Seq Target Time Voter")
)

// widerKeys maps keys that exist only in single-host events to their multi-host equivalents.
var widerKeys = map[string]string{"host-name": "host-names", "labels": "host-labels"}

// patternNotes reports mistakes in a pattern, and keys that match fewer events than the author
// may expect.
func patternNotes(p *eventpattern.Pattern) []string {
	notes := Mistakes(p)
	for _, field := range p.Fields("detail") {
		if wider := widerKeys[field]; wider != "" {
			notes = append(notes, fmt.Sprintf("%q misses failed commands, windows and rollouts; %q also matches those", field, wider))
		}
	}
	return notes
}

// Mistakes returns a warning for each field or value in p that never occurs in an event.
func Mistakes(p *eventpattern.Pattern) (notes []string) {
	for _, path := range [][]string{nil, {"detail"}, {"detail", "record"}} {
		for _, field := range p.Fields(path...) {
			if note := fieldNote(path, field, widerKeys); note != "" {
				notes = append(notes, note)
			}
		}
	}
	return slices.Concat(notes, typeNotes(p), valueNotes(p))
}

// PathMistake returns a warning about the first key in path that is not a known event field, or "".
func PathMistake(path []string) (note string) {
	for i, field := range path {
		note = cmp.Or(note, fieldNote(path[:i], field, nil))
	}
	return note
}

// fieldNote returns a warning if no event has field in the object at path, and otherwise "".
// better maps a "did you mean" suggestion to one that should be shown instead.
func fieldNote(path []string, field string, better map[string]string) string {
	object := strings.Join(path, ".")
	known := keysOf(object)
	if known == nil || slices.Contains(known, field) {
		return ""
	}

	if object == "" {
		return fmt.Sprintf(`no event has the top-level field %.40q; most fields are inside "detail"`, field)
	}
	hint := "see the fields with: fleet event ls -o json"
	if near := nodeset.Nearest(known, field[:min(len(field), 40)]); near != "" {
		hint = fmt.Sprintf("did you mean %q?", cmp.Or(better[near], near))
	}
	return fmt.Sprintf("no event has the field %.40q in %q; %s", field, object, hint)
}

// keysOf returns the keys of an object of events, such as "detail.record", or nil if they are unknown.
func keysOf(object string) []string {
	switch object {
	case "":
		return EnvelopeKeys
	case "detail":
		return DetailKeys
	case "detail.record":
		return RecordKeys
	}
	return nil
}
