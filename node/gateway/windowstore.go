package gateway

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
	"fleet/node/lib/awsjson"
	"fleet/node/operator/windows"
	"fleet/node/spec/notification"
	"fleet/node/spec/window"
)

// Prefixes of annotations, which are followed by the fleet name of a part.
const (
	windowTargetPrefix = "target:"
	windowTaskPrefix   = "task:"
)

const windowTargetInUse = "TargetInUseException"

// A storedWindow is a window's content, in which every target has a name, and its definition.
type storedWindow struct {
	*fleet.Window
	stored *fleet.DefinitionView
}

func (w *storedWindow) id() string { return window.ID(w.stored.Name) }

func parseStoredWindow(v *fleet.DefinitionView) (*storedWindow, error) {
	content, err := window.Parse(v.Bytes())
	if err != nil {
		return nil, windowKind.unreadable(v, err)
	}
	w := &storedWindow{content, v}
	for i := range w.Targets {
		if w.Targets[i].Name == "" {
			w.Targets[i].Name = w.freeTargetName("")
		}
	}
	return w, nil
}

func (c *call) findWindow(ctx context.Context, id string) (*storedWindow, error) {
	v, err := c.find(ctx, windowKind, id)
	if err != nil {
		return nil, err
	}
	return parseStoredWindow(v)
}

func (c *call) listWindows(ctx context.Context) ([]*storedWindow, error) {
	return listParsed(ctx, c, windowKind, parseStoredWindow)
}

// editWindow lets f change a window. It creates a version only if the content changes, and
// neither resolves hosts nor pins documents.
func (c *call) editWindow(ctx context.Context, id string, f func(*storedWindow, *change) error) error {
	_, err := c.edit(ctx, windowKind, id, func(old *fleet.DefinitionView, ch *change) error {
		w, err := parseStoredWindow(old)
		if err != nil {
			return err
		}

		before := encode(w.Window)
		if err := f(w, ch); err != nil {
			return err
		}
		for key := range old.Annotations {
			if w.isOrphanedAnnotation(key) {
				ch.annotate(key, "")
			}
		}

		if encode(w.Window) == before {
			return nil
		}
		return c.storeWindow(ctx, ch, old, w.Window)
	})
	return windowError(err)
}

// isOrphanedAnnotation reports whether an annotation belongs to a target or task that w no longer has.
func (w *storedWindow) isOrphanedAnnotation(key string) bool {
	if target, isTarget := strings.CutPrefix(key, windowTargetPrefix); isTarget {
		return w.targetIndex(window.TargetID(w.stored.Name, target)) < 0
	}

	task, isTask := strings.CutPrefix(key, windowTaskPrefix)
	if !isTask {
		task, isTask = strings.CutPrefix(key, notification.DestinationsKey(""))
	}
	return isTask && w.taskIndex(window.TaskID(w.stored.Name, task)) < 0
}

// storeWindow encodes w into ch. old is zero for a new window.
func (c *call) storeWindow(ctx context.Context, ch *change, old *fleet.DefinitionView, w *fleet.Window) (err error) {
	if err := window.Check(w); err != nil {
		return err
	}

	now := time.Now()
	ch.Attributes = windows.Attributes(old, w, "", now)
	if err := c.settleOwner(ctx, old, ch); err != nil {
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
	if !coded || slices.Contains([]string{windowKind.missing, limitExceeded, windowTargetInUse, tokenMismatch}, e.Code) {
		return err
	}
	for _, kind := range []fleet.Kind{fleet.Invalid, fleet.NotFound, fleet.TooLarge} {
		err = recode(err, kind, awsjson.Validation)
	}
	return err
}

// updatedWindowFields returns the fields of old, overwritten by those of an update request. With
// Replace, it returns only those of the request, which must include the required ones.
func updatedWindowFields[T any](c *call, old any, required string) (none T, _ error) {
	fields := convert[map[string]json.RawMessage](old)
	if c.fields["Replace"] == true {
		clear(fields)
		for _, name := range strings.Fields(required) {
			if !c.has(name) {
				return none, awsjson.Invalidf("%s is required when Replace is true", name)
			}
		}
	}

	for name, value := range c.fields {
		if value != nil {
			fields[name] = json.RawMessage(encode(value))
		}
	}
	return convert[T](fields), nil
}

// A windowPart is what the annotations of targets and tasks have in common.
type windowPart struct {
	Name        string `json:",omitempty"` // as SSM clients see it
	Description string `json:",omitempty"`
	origin
}

// registered detects a retry: it returns the name of the target or task that an earlier
// attempt at this request registered. Otherwise it returns "", with an error if the window has
// reached its limit.
func (w *storedWindow) registered(prefix string, names []string, from origin, limit int) (string, error) {
	for _, name := range names {
		if old := annotation[windowPart](w.stored, prefix+name); old.origin == from {
			return name, nil
		} else if old.Token == from.Token {
			return "", errTokenMismatch
		}
	}
	if len(names) >= limit {
		return "", awsjson.Errorf(limitExceeded, "a window can have at most %d %ss", limit, strings.TrimSuffix(prefix, ":"))
	}
	return "", nil
}

func (w *storedWindow) lacks(noun, id string) error {
	return fleet.CodeErrorf(fleet.NotFound, windowKind.missing, "window %s has no %s %s", w.id(), noun, id)
}
