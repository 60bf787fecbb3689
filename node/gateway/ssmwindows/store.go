package ssmwindows

// Reading and changing a stored window. Its targets and tasks are parts of one definition. Their
// IDs follow from their fleet names, and each part that the gateway wrote has one annotation.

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

const targetInUse = "TargetInUseException"

// A storedWindow is a window's content, in which every target has a name, and its definition.
type storedWindow struct {
	*fleet.Window
	stored *fleet.DefinitionView
}

func (w *storedWindow) id() string { return window.ID(w.stored.Name) }

func parseStoredWindow(v *fleet.DefinitionView) (*storedWindow, error) {
	content, err := window.Parse(v.Bytes())
	if err != nil {
		return nil, objects.Window.Unreadable(v, err)
	}
	w := &storedWindow{content, v}
	for i := range w.Targets {
		if w.Targets[i].Name == "" {
			w.Targets[i].Name = w.freeTargetName("")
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
				ch.Annotate(key, "")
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
		task, isTask = strings.CutPrefix(key, notification.DestinationsKey(""))
	}
	return isTask && w.taskIndex(window.TaskID(w.stored.Name, task)) < 0
}

// storeWindow encodes w into ch. old is zero for a new window.
func storeWindow(ctx context.Context, c *call.Call, ch *objects.Change, old *fleet.DefinitionView, w *fleet.Window) (err error) {
	if err := window.Check(w); err != nil {
		return err
	}

	now := time.Now()
	ch.Attributes = windows.Attributes(old, w, "", now)
	if err := objects.AssignOwner(ctx, c, old, ch); err != nil {
		return err
	}
	if _, err := window.CalendarOf(w, window.Since(ch.Attributes, now.UnixNano())); err != nil {
		return err
	}
	ch.Content, err = window.Encode(w)
	return err
}

// windowError replaces the codes that no window operation has, such as that of a missing document.
func windowError(err error) error {
	e, coded := errors.AsType[*fleet.Error](err)
	if !coded || slices.Contains([]string{objects.Window.Missing, awserr.LimitExceeded, targetInUse, awserr.TokenMismatch}, e.Code) {
		return err
	}
	for _, kind := range []fleet.Kind{fleet.Invalid, fleet.NotFound, fleet.TooLarge} {
		err = awserr.Recode(err, kind, awsjson.Validation)
	}
	return err
}

// updatedWindowFields returns the fields of old, overwritten by those of an update request. With
// Replace, it returns only those of the request, which must include the required ones.
func updatedWindowFields[T any](c *call.Call, old any, required string) (none T, _ error) {
	fields := shapes.Convert[map[string]json.RawMessage](old)
	if c.Fields["Replace"] == true {
		clear(fields)
		for _, name := range strings.Fields(required) {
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

// findEarlierRegistration detects a retry: it returns the name of the target or task that an earlier
// attempt at this request registered. Otherwise it returns "", with an error if the window has
// reached its limit.
func (w *storedWindow) findEarlierRegistration(prefix string, names []string, from objects.Origin, limit int) (string, error) {
	for _, name := range names {
		if old := objects.Annotation[windowPart](w.stored, prefix+name); old.Origin == from {
			return name, nil
		} else if old.Token == from.Token {
			return "", objects.ErrTokenMismatch
		}
	}
	if len(names) >= limit {
		return "", awsjson.Errorf(awserr.LimitExceeded, "a window can have at most %d %ss", limit, strings.TrimSuffix(prefix, ":"))
	}
	return "", nil
}

func (w *storedWindow) errNoSuch(noun, id string) error {
	return fleet.CodeErrorf(fleet.NotFound, objects.Window.Missing, "window %s has no %s %s", w.id(), noun, id)
}
