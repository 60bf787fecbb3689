// Package operator holds what the operator library's packages share. The library,
// in the folders below this one, contains the logic that every front end needs:
// the CLI, and programs outside this repository.
//
// A library function takes a context, a client and plain values, and returns
// values. It reads no flags and prints nothing. Warnings are returned as notes, and
// progress is reported through callbacks. Like the API's errors, its errors may
// carry a hint that names a CLI command.
package operator

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/trust/ops"
)

// UsageError reports a mistake in the caller's input. The CLI exits with 64.
type UsageError struct{ Message, Hint string }

// Error returns the message without the hint.
func (u *UsageError) Error() string { return u.Message }

// Usagef returns a UsageError with a formatted message.
func Usagef(format string, args ...any) *UsageError {
	return &UsageError{Message: fmt.Sprintf(format, args...)}
}

// WithHint sets the advice that is shown with the error.
func (u *UsageError) WithHint(format string, args ...any) *UsageError {
	u.Hint = fmt.Sprintf(format, args...)
	return u
}

// OptionError attributes an error to one of the caller's options. Its text starts
// with the option's name, which a front end can spell in its own way.
type OptionError struct {
	Option string
	Err    error
}

// Error prefixes the cause with the option's name.
func (o *OptionError) Error() string { return o.Option + " " + o.Err.Error() }

// Unwrap returns the cause.
func (o *OptionError) Unwrap() error { return o.Err }

// InOption attributes err to an option, unless the option has no name.
func InOption(option string, err error) error {
	if option == "" {
		return err
	}
	return &OptionError{option, err}
}

// List calls a paged operation until the last page and returns all items. token
// points to the NextToken field of *req; page returns a page's items and next token.
func List[Req, Page, Item any](ctx context.Context, api *client.Client, op ops.Op[Req, Page], req *Req, token *string,
	page func(*Page) ([]Item, string)) ([]Item, error) {
	all := []Item{}
	for {
		var p Page
		if err := op.Call(ctx, api, *req, &p); err != nil {
			return nil, err
		}

		items, next := page(&p)
		all = append(all, items...)
		*token = next
		if next == "" {
			return all, nil
		}
	}
}

// Map returns the result of f for each item. It never returns nil.
func Map[In, Out any](items []In, f func(In) Out) []Out {
	all := make([]Out, len(items))
	for i, item := range items {
		all[i] = f(item)
	}
	return all
}

// Count returns a number with its noun, such as "1 host" or "2 hosts".
func Count(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// CellText returns one value of an inventory query's result as text.
func CellText(v any) string {
	switch v := v.(type) {
	case nil:
		return ""
	case string:
		return v
	case float64: // JSON decodes every number as float64
		return strconv.FormatFloat(v, 'f', -1, 64)
	}
	return fmt.Sprint(v)
}

// CheckText rejects invalid UTF-8, which JSON encoding would silently replace, and NUL bytes.
func CheckText(s string) error {
	if !utf8.ValidString(s) || strings.IndexByte(s, 0) >= 0 {
		return errors.New("not valid UTF-8, or contains a NUL byte")
	}
	return nil
}

// Size returns a number of bytes with a binary unit.
func Size(bytes uint64) string {
	text := func(unit uint64, name string) string {
		return strings.TrimSuffix(fmt.Sprintf("%.1f", float64(bytes)/float64(unit)), ".0") + " " + name
	}
	switch {
	case bytes < 1<<10:
		return fmt.Sprintf("%d bytes", bytes)
	case bytes < 1<<20:
		return text(1<<10, "KiB")
	case bytes < 1<<30:
		return text(1<<20, "MiB")
	}
	return text(1<<30, "GiB")
}

// Some joins the first few names, and counts the rest.
func Some(names []string) string {
	const shown = 5
	if len(names) > shown {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
	}
	return strings.Join(names, ", ")
}

// Duration formats d in one unit, such as "1.5s" or "3h".
func Duration(d time.Duration) string {
	switch {
	case d < 10*time.Second:
		return fmt.Sprintf("%.1fs", d.Seconds())
	case d < 2*time.Minute:
		return fmt.Sprintf("%ds", int(d.Seconds()))
	case d < 2*time.Hour:
		return fmt.Sprintf("%dm", int(d.Minutes()))
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh", int(d.Hours()))
	}
	return fmt.Sprintf("%dd", int(d.Hours()/24))
}

// DateForm is the layout in which Date formats a time.
const DateForm = "2006-01-02 15:04:05Z07:00"

// Date formats a time in the local zone. It includes the zone, because tables are shared and logged.
func Date(at fleet.Instant) string {
	if at == 0 {
		return ""
	}
	return time.Unix(0, at.Nanos()).Format(DateForm)
}
