package compat

// This file recognizes the errors of released voters and hosts that have no fleet.Cause.

import (
	"slices"
	"strconv"
	"strings"
)

const unknownOperation = "there is no operation "

// causeWording has the texts of releases up to 0.3.0, which send no causes at all. %s is the subject.
var causeWording = map[string][]string{
	"MissingPermission": {"may not %s"},
	"ReservedLabel":     {"ChangeAccessLabels"},
	"UnknownOperation":  {unknownOperation, "the local socket has no "},
	"UnknownMethod":     {"no method "},
	"BadParameter":      {"parameter %s:"},
	"TooManyOfType":     {"the fleet has reached the limit of "},
	"VersionInUse":      {"would delete version"},
	"NoSuchVersion":     {"has no version"},
	"QueryFailed":       {"query: "},
	"QuerySyntax":       {"syntax error"},
	"SessionRevoked":    {"may no longer open sessions as", "may open no sessions any more as"},
	"SessionKilled":     {"the session was killed"},
	"PackedUnsupported": {`unknown key "PackedInstanceIds"`},
	"GrantNeedsPath":    {"it is for a path, which begins with /"},
	"OwnersUnsupported": {"or one that begins with fleet:"},
}

// HasCause reports whether a message implies a fleet.Cause, which has the form "NAME" or "NAME:SUBJECT".
func HasCause(message, cause string) bool {
	name, subject, _ := strings.Cut(cause, ":")
	return slices.ContainsFunc(causeWording[name], func(text string) bool {
		return strings.Contains(message, strings.Replace(text, "%s", subject, 1))
	})
}

// UnknownPermission returns the permission that a voter cannot grant because it does not know it, or "".
func UnknownPermission(message string) string {
	rest, unknown := strings.CutPrefix(message, unknownOperation)
	quoted, granting := strings.CutSuffix(rest, " to grant")
	permission, err := strconv.Unquote(quoted)
	if !unknown || !granting || err != nil {
		return ""
	}
	return permission
}

// RejectsUnknownKey reports whether a voter does not know a field of a request.
func RejectsUnknownKey(message string) bool { return strings.Contains(message, "JSON: unknown key ") }

// RejectsPackedHosts reports whether a voter's error is about the field for long lists of hosts.
func RejectsPackedHosts(message string) bool { return strings.Contains(message, "PackedInstanceIds") }

// RejectsParameter reports whether a voter or host does not know a parameter of a command.
func RejectsParameter(message, name string) bool {
	return strings.Contains(message, `the document has no parameter "`+name+`"`)
}

// RejectsDocument reports whether a voter lacks a document, or has it with another digest.
func RejectsDocument(message, name, digest string) bool {
	return strings.Contains(message, "the request asks for "+digest) || strings.Contains(message, `there is no document "`+name+`"`)
}

// RejectsAction reports whether a host does not know the action of a command's only step.
func RejectsAction(reason, action string) bool { return strings.HasPrefix(reason, action+" is ") }

// NamesCommand reports whether a host's NotFound error is about a command. Otherwise, a host of release
// 0.4.0 means that it does not serve queries.
func NamesCommand(message, id string) bool { return strings.Contains(message, id) }

// UnparsableGuestCall is how every release rejects a login request with an unknown field.
const UnparsableGuestCall = "cannot parse the login request"

// RejectsGuestCall reports whether a voter does not know a field of a login request.
func RejectsGuestCall(message string) bool { return message == UnparsableGuestCall }
