package notification

// This file produces advice about a valid notification, which sends events to one destination, called
// its sink. Unlike the errors of Check, these notes do not prevent it from being stored.

import (
	"net/url"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/eventpattern"
)

// Notes returns warnings about settings that are valid but may not do what the author expects.
func Notes(n *fleet.Notification) (notes []string) {
	if len(n.On) == 0 && n.Pattern == "" {
		notes = append(notes, noEventsNote(n))
	}
	if p, err := eventpattern.Parse([]byte(n.Pattern)); err == nil {
		notes = append(notes, patternNotes(p)...)
	}
	return append(notes, sinkNotes(n)...)
}

func noEventsNote(n *fleet.Notification) string {
	switch {
	case n.S3 == nil:
		return `it selects no events, so it reports only the results of "fleet run --notify"`
	case n.S3.Inventory:
		return `it selects no events, so it stores the inventory, but no events other than the results of "fleet run --notify"`
	case n.S3.Output || n.S3.Recordings:
		return `it selects no events, so it stores only output, recordings and the results of "fleet run --notify"`
	}
	return `it selects no events, so it stores only the results and output of "fleet run --notify"`
}

func sinkNotes(n *fleet.Notification) (notes []string) {
	const unencrypted = "http:// is not encrypted"
	if hasScheme(WebURL(n), "http") {
		notes = append(notes, unencrypted)
	}

	switch {
	case n.Webhook != nil:
		if n.Webhook.SigningKey == "" && n.Webhook.Authorization == "" {
			notes = append(notes, "requests are not signed")
		}
	case n.Slack != nil, n.Teams != nil:
		if SecretName(WebURL(n)) == "" {
			notes = append(notes, "anyone who can read the notification can post to its URL; store the URL as a secret parameter instead")
		}
	case n.S3 != nil:
		if hasScheme(n.S3.Endpoint, "http") {
			notes = append(notes, unencrypted)
		}
	}

	if looksLikeTeams(n) {
		notes = append(notes, teamsNote)
	}
	return notes
}

// teamsHost matches the hosts of Teams workflows, and of the connectors that preceded them.
var teamsHost = lazyregexp.New(`(?i)(^|\.)(api\.powerplatform\.com|logic\.azure\.(com|us)|(webhook|outlook)\.office\.com)\.?$`)

const teamsNote = "the URL looks like a Microsoft Teams workflow, which accepts any request but shows only Adaptive Cards; if it is one, use --teams (Teams in a file)"

func looksLikeTeams(n *fleet.Notification) bool {
	u, err := url.Parse(strings.TrimSpace(WebURL(n)))
	return err == nil && n.Teams == nil && teamsHost.MatchString(u.Hostname())
}

// TestNotes returns what the user must still check after a test event was sent successfully. The
// references to secrets in n must have been replaced with their values.
func TestNotes(n *fleet.Notification) (notes []string) {
	// A test event is sent whatever the pattern selects.
	if p, err := eventpattern.Parse([]byte(n.Pattern)); err == nil {
		notes = Mistakes(p)
	}
	return append(notes, unconfirmedNotes(n)...)
}

// unconfirmedNotes returns the ways in which a sink can accept an event and still lose it.
func unconfirmedNotes(n *fleet.Notification) []string {
	const unacknowledged = "syslog has no acknowledgements: check that the server logged the event"
	switch {
	case looksLikeTeams(n):
		return []string{teamsNote}
	case n.Teams != nil:
		return []string{"Teams accepts a request before its workflow runs: check that the card appears, and otherwise see the workflow's run history"}
	case n.Syslog == nil:
		return nil
	case n.Syslog.Framing == fleet.FramingNewline || hasScheme(n.Syslog.Server, "udp"):
		return []string{unacknowledged}
	}
	return []string{unacknowledged, "a server that splits at newlines, such as syslog-ng's network() source, merges events unless you use --syslog-framing newline"}
}
