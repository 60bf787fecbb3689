package ssmwindows

// This file reads and changes stored maintenance windows.
//
// In SSM, a window's targets and tasks are objects with their own IDs. fleet stores them all as
// parts of one versioned definition, and derives the ID of a part from the part's name. Fields that
// only SSM clients need are kept in annotations, which are key-value pairs beside the definition.
// For example, the annotation "task:backup" has the SSM description of the task named backup.

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/lib/awsjson"
	"fleet/node/operator/windows"
	"fleet/node/spec/notification"
	"fleet/node/spec/window"
)

// Prefixes of annotations, which are followed by the fleet name of a part.
const (
	targetPrefix = "target:"
	taskPrefix   = "task:"
)

// destinationsPrefix starts the key of a task's second annotation, which says where notifications
// and output go. That key ends in the task's name, so an empty name leaves only the prefix.
var destinationsPrefix = notification.DestinationsKey("")

const targetInUse = "TargetInUseException"

// A storedWindow is a window's content, in which every target has a name, and its definition.
type storedWindow struct {
	*fleet.Window
	stored *fleet.DefinitionView
}

func (w *storedWindow) id() string { return window.ID(w.stored.Name) }

// parseStoredWindow parses a definition. Targets need a name to have an ID, so any unnamed target
// gets a generated one.
func parseStoredWindow(v *fleet.DefinitionView) (*storedWindow, error) {
	content, err := window.Parse(v.Bytes())
	if err != nil {
		return nil, objects.Window.Unreadable(v, err)
	}
	w := &storedWindow{content, v}
	for i := range w.Targets {
		if w.Targets[i].Name == "" {
			w.Targets[i].Name = w.freeTargetName("target")
		}
	}
	return w, nil
}

func findWindow(ctx context.Context, c *call.Call, id string) (*storedWindow, error) {
	v, err := objects.Find(ctx, c, objects.Window, id)
	if err != nil {
		return nil, err
	}
	return parseStoredWindow(v)
}

func listWindows(ctx context.Context, c *call.Call) ([]*storedWindow, error) {
	return objects.ListParsed(ctx, c, objects.Window, parseStoredWindow)
}

// editWindow lets f change a window. It creates a version only if the content changes, and
// neither resolves hosts nor pins documents.
func editWindow(ctx context.Context, c *call.Call, id string, f func(*storedWindow, *objects.Change) error) error {
	_, err := objects.Edit(ctx, c, objects.Window, id, func(old *fleet.DefinitionView, ch *objects.Change) error {
		w, err := parseStoredWindow(old)
		if err != nil {
			return err
		}

		before := shapes.Encode(w.Window)
		if err := f(w, ch); err != nil {
			return err
		}
		for key := range old.Annotations {
			if w.isOrphanedAnnotation(key) {
				ch.Annotate(key, "") // an empty value removes the annotation
			}
		}

		if shapes.Encode(w.Window) == before {
			return nil
		}
		return storeWindow(ctx, c, ch, old, w.Window)
	})
	return windowError(err)
}

// isOrphanedAnnotation reports whether an annotation belongs to a target or task that w no longer has.
func (w *storedWindow) isOrphanedAnnotation(key string) bool {
	if target, isTarget := strings.CutPrefix(key, targetPrefix); isTarget {
		return w.targetIndex(window.TargetID(w.stored.Name, target)) < 0
	}

	task, isTask := strings.CutPrefix(key, taskPrefix)
	if !isTask {
		task, isTask = strings.CutPrefix(key, destinationsPrefix)
	}
	return isTask && w.taskIndex(window.TaskID(w.stored.Name, task)) < 0
}

// storeWindow validates w, and sets the content, attributes and owner in ch. old is the version
// that w replaces, and is zero for a new window.
func storeWindow(ctx context.Context, c *call.Call, ch *objects.Change, old *fleet.DefinitionView, w *fleet.Window) (err error) {
	if err := window.Check(w); err != nil {
		return err
	}

	const defaultOwner = "" // the service account that already owns the window, or else the signer
	now := time.Now()
	ch.Attributes = windows.Attributes(old, w, defaultOwner, now)
	if old == nil || old.Removed || old.Attributes[window.TurnsAttribute] == "" {
		delete(ch.Attributes, window.TurnsAttribute) // as in SSM, only MaxConcurrency limits a task
	}
	if err := objects.AssignOwner(ctx, c, old, ch); err != nil {
		return err
	}

	// The calendar is built only to validate the schedule, which must be due at least once after
	// the time when it was set. That time comes from the attributes.
	scheduleSetAt := window.Since(ch.Attributes, now.UnixNano())
	if _, err := window.CalendarOf(w, scheduleSetAt); err != nil {
		return err
	}

	ch.Content, err = window.Encode(w)
	return err
}

// windowErrorCodes are the specific error codes that SSM's window operations can return.
var windowErrorCodes = []string{
	objects.Window.Missing,
	awserr.LimitExceeded,
	awserr.TokenMismatch,
	targetInUse,
}

// windowError adapts an error for SSM clients. A bad request can fail with a code that no window
// operation has, such as the code for a missing document. That becomes a validation error.
func windowError(err error) error {
	fleetErr, ok := errors.AsType[*fleet.Error](err)
	if !ok || slices.Contains(windowErrorCodes, fleetErr.Code) {
		return err
	}

	// Recode changes only an error of the given kind.
	for _, kind := range []fleet.Kind{fleet.Invalid, fleet.NotFound, fleet.TooLarge} {
		err = awserr.Recode(err, kind, awsjson.Validation)
	}
	return err
}

// updatedWindowFields applies the update request in c to old, the SSM form of a window, target or
// task. Normally, a field that the request omits keeps its old value.
//
// If the request sets Replace, omitted fields are cleared instead. The request must then have every
// field in requiredForReplace, a space-separated list of names such as "TaskArn Targets".
func updatedWindowFields[T any](c *call.Call, old any, requiredForReplace string) (none T, _ error) {
	fields := shapes.Convert[map[string]json.RawMessage](old)
	if c.Fields["Replace"] == true {
		clear(fields)
		for _, name := range strings.Fields(requiredForReplace) {
			if !c.Has(name) {
				return none, awsjson.Invalidf("%s is required when Replace is true", name)
			}
		}
	}

	for name, value := range c.Fields {
		if value != nil {
			fields[name] = json.RawMessage(shapes.Encode(value))
		}
	}
	return shapes.Convert[T](fields), nil
}

// A windowPart is what the annotations of targets and tasks have in common.
type windowPart struct {
	Name        string `json:",omitempty"` // as SSM clients see it
	Description string `json:",omitempty"`
	objects.Origin
}

// findEarlierRegistration decides how to handle a request to register a target or task. prefix is
// targetPrefix or taskPrefix, and names lists the window's parts of that kind.
//
//   - For a retry, it returns the name of the part that the first attempt registered. A retry adds
//     nothing, so it succeeds even if the window is full.
//   - For a new request, it returns no name, and fails if the window already has limit parts.
func (w *storedWindow) findEarlierRegistration(prefix string, names []string, from objects.Origin, limit int) (string, error) {
	// An Origin has two digests: Token of the client's idempotency token, and Request of the other
	// fields. A retry repeats both. Reusing a token with other fields is the client's mistake.
	for _, name := range names {
		earlier := objects.Annotation[windowPart](w.stored, prefix+name).Origin
		if earlier.Token != from.Token {
			continue
		}
		if earlier.Request != from.Request {
			return "", objects.ErrTokenMismatch
		}
		return name, nil
	}

	if len(names) >= limit {
		noun := strings.TrimSuffix(prefix, ":")
		return "", awsjson.Errorf(awserr.LimitExceeded, "a window can have at most %d %ss", limit, noun)
	}
	return "", nil
}

func (w *storedWindow) errNoSuch(noun, id string) error {
	return fleet.CodeErrorf(fleet.NotFound, objects.Window.Missing, "window %s has no %s %s", w.id(), noun, id)
}
