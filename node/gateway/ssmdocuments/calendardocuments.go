package ssmdocuments

// A ChangeCalendar document is stored as a change freeze, which has only the periods of its events.
// Clients expect to read back the iCalendar text that they sent, so an annotation keeps the latest
// text. It also marks the freeze as a document: other freezes are not listed, and reserve no name.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/lib/awsjson"
	"fleet/node/operator/freezes"
	"fleet/node/spec/icalendar"
	"fleet/node/spec/window"
)

const (
	documentText       = "TEXT"
	calendarAnnotation = "Calendar" // a calendarSource

	// calendarYears is how far ahead recurring events are expanded.
	calendarYears = 3
)

// calendarSource is the text from which one version of a freeze was made.
type calendarSource struct {
	Version uint32
	Text    string
}

// isDocument reports whether SSM clients see a stored definition as a document.
func isDocument(k *objects.Kind, v *fleet.DefinitionView) bool {
	return k != objects.Freeze || v.Annotations[calendarAnnotation] != ""
}

// ConvertCalendar converts the content of a ChangeCalendar document. The notes are warnings for the user.
func ConvertCalendar(text string, now time.Time) (_ *fleet.Freeze, notes []string, _ error) {
	// The digest makes every change of the text a change of the freeze, even if the periods stay.
	freeze := &fleet.Freeze{Description: "Change calendar " + shapes.ShortDigest(text)}

	horizon := time.Date(now.Year()+calendarYears, time.January, 1, 0, 0, 0, 0, time.UTC)
	calendar, err := icalendar.Read([]byte(text), icalendar.Options{Now: now, Horizon: horizon})
	if errors.Is(err, icalendar.ErrNoEvents) {
		return freeze, nil, nil // a new calendar is usually empty
	}
	if err != nil {
		return nil, nil, err
	}

	freeze.Periods = calendar.Periods
	notes = freezes.Fit(freeze, horizon)
	if calendar.Continues {
		notes = append(notes, fmt.Sprintf("recurring events end on %s; store the calendar again before then", horizon.Format(time.DateOnly)))
	}
	for _, why := range calendar.Skipped {
		notes = append(notes, "skipped "+why)
	}
	return freeze, notes, nil
}

// CalendarScopeNote warns of the difference between a calendar and a freeze.
const CalendarScopeNote = "a calendar is a change freeze, so its events also skip maintenance windows that do not refer to it, " +
	"and associations that install patches or run a runbook"

func checkCalendarFormat(name, format string) error {
	if format != documentText {
		return awsjson.Errorf(badDocumentContent, "a ChangeCalendar document requires the DocumentFormat TEXT")
	}
	return checkOwnDocument(name)
}

// calendarContent returns the stored form of a calendar.
func calendarContent(ctx context.Context, c *call.Call, name, text string) ([]byte, error) {
	freeze, notes, err := ConvertCalendar(text, c.API.Time())
	if err != nil {
		return nil, awserr.Recode(err, fleet.Invalid, badDocumentContent)
	}
	c.Warn(notes...)

	// The fleet CLI may have limited the freeze to some windows.
	old, err := freezes.Find(ctx, c.API, name)
	switch {
	case fleet.KindOf(err) == fleet.NotFound:
		c.Report(CalendarScopeNote)
	case err != nil:
		return nil, err
	default:
		freeze.Windows = old.Windows
	}
	return freezes.Check(name, freeze)
}

// keepCalendarSource records the text of the version that follows old, if that is a calendar.
func keepCalendarSource(k *objects.Kind, old *fleet.DefinitionView, ch *objects.Change, text string) {
	if k == objects.Freeze {
		ch.Annotate(calendarAnnotation, calendarSource{Version: old.Version + 1, Text: text})
	}
}

// calendarText returns a version of a freeze as iCalendar text. For an older version, or one from
// the fleet CLI, it lists the stored periods, so that a client notices the difference.
func calendarText(v *fleet.DefinitionView) ([]byte, error) {
	source := objects.Annotation[calendarSource](v, calendarAnnotation)
	if source.Version == v.Version {
		return []byte(source.Text), nil
	}
	freeze, err := window.ParseFreeze(v.Bytes())
	if err != nil {
		return nil, objects.Freeze.Unreadable(v, err)
	}

	const layout = "20060102T150405Z"
	text := bytes.NewBufferString("BEGIN:VCALENDAR\r\nVERSION:2.0\r\nPRODID:fleet\r\nX-CALENDAR-TYPE:DEFAULT_OPEN\r\n")
	for i, period := range freeze.Periods {
		start := period.From.UTC().Format(layout)
		end := period.Until.UTC().Format(layout)
		fmt.Fprintf(text, "BEGIN:VEVENT\r\nUID:%d\r\nDTSTART:%s\r\nDTEND:%s\r\nEND:VEVENT\r\n", i, start, end)
	}
	text.WriteString("END:VCALENDAR\r\n")
	return text.Bytes(), nil
}
