package events

import (
	"cmp"
	"fmt"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/parampolicy"
	"fleet/node/spec/window"
)

const (
	typeWindow    = "Maintenance Window State-change Notification"
	typeParameter = "Parameter Store Change"
	typePolicy    = "Parameter Store Policy Action"
)

// windowEvents reports that a window starts or stops running on its schedule. Other edits have no event.
func (l Line) windowEvents() []Event {
	r := l.Record

	// The record lists the changed labels as NAME=VERSION, separated by commas. A window is paused by
	// setting a label, and resumed by removing it, which is recorded as version 0.
	_, labelValue, pauseChanged := strings.Cut(","+r.Detail["Labels"], ","+fleet.PausedLabel+"=")
	resumed := pauseChanged && strings.HasPrefix(labelValue, "0")
	paused := pauseChanged && !resumed

	var done string
	status := "ENABLED"
	command := "fleet window show " + r.Target
	switch operation := r.Detail["Operation"]; {
	case operation == "Delete":
		status, done = "DISABLED", "deleted"
		command = ""
	case paused:
		status, done = "DISABLED", "paused"
	case operation == "Create":
		done = "created"
	case resumed:
		done = "resumed"
	default:
		return nil
	}

	summary := formatSummary(fmt.Sprintf("Window %s was %s by %s", r.Target, done, r.Operator), "", command)
	return []Event{l.event(SourceSSM, typeWindow, summary, false, windowARN(r.Target), detail{
		"window-id":   window.ID(r.Target),
		"window-name": r.Target,
		"status":      status,
		"operator":    string(r.Operator),
	})}
}

func parameterARN(name string) []string {
	return []string{arn("parameter/" + strings.TrimPrefix(name, "/"))}
}

// policyEvents reports that a policy has deleted a parameter, or that its notification is due.
func (l Line) policyEvents() []Event {
	r := l.Record

	var news string
	switch r.Detail["Policy"] {
	case parampolicy.Expiration:
		news = "has expired"
	case parampolicy.ExpirationNotification:
		news = "expires at " + r.Detail["Expires"]
	case parampolicy.NoChangeNotification:
		news = "has not changed since " + r.Detail["Modified"]
	default:
		return nil
	}

	const failure = false
	summary := formatSummary(fmt.Sprintf("Parameter %s %s", r.Target, news), "", "")
	return []Event{l.event(SourceSSM, typePolicy, summary, failure, parameterARN(r.Target), detail{
		"parameter-name": r.Target,
		"policy-type":    r.Detail["Policy"],
	})}
}

// parameterEvents reports a change to a parameter, as SSM's Parameter Store does.
func (l Line) parameterEvents() []Event {
	r := l.Record
	if r.Action == fleet.ActionParameterPolicy {
		return nil // a notification changes nothing
	}

	operation := r.Detail["Operation"]
	typ := cmp.Or(r.Detail["Type"], "String")
	command := "fleet param versions " + r.Target
	done := strings.ToLower(operation) + "d" // created, updated or deleted
	switch operation {
	case "Annotate": // SSM has no event for tags
		return nil
	case "Label":
		operation, done = "LabelParameterVersion", "labelled"
	case "Delete":
		typ = r.Detail["Type"]
		command = ""
	}

	summary := formatSummary(fmt.Sprintf("Parameter %s was %s by %s", r.Target, done, r.Operator), "", command)
	return []Event{l.event(SourceSSM, typeParameter, summary, false, parameterARN(r.Target), detail{
		"operation":   operation,
		"name":        r.Target,
		"type":        typ,
		"description": r.Detail["Description"],
		"operator":    string(r.Operator),
	})}
}
