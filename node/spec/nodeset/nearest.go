package nodeset

import (
	"strings"
	"unicode"

	"fleet/node/fleet"
)

// maxNearest is the maximum length of a compared word. Longer words cannot be host names.
const maxNearest = 253

// Nearest returns the best "did you mean" suggestion for typed, or "". A word qualifies if it
// starts with typed, or is at most two edits away (one edit if typed has three letters or
// fewer).
func Nearest(words []string, typed string) string {
	if len(typed) > maxNearest {
		return ""
	}

	maxEdits := 2
	if len(typed) <= 3 {
		maxEdits = 1
	}

	best := ""
	distance := maxEdits + 1
	for _, w := range words {
		if len(w) > maxNearest {
			continue
		}
		var d int
		switch difference := len(w) - len(typed); {
		case len(typed) >= 3 && strings.HasPrefix(w, typed):
			d = 1 // a completion counts as one edit
		case difference > 2 || difference < -2:
			continue // the lengths alone are too many edits apart
		default:
			d = fleet.Slips(w, typed)
		}
		if d < distance {
			best, distance = w, d
		}
	}
	return best
}

// NearestHost is Nearest for host names. If some hosts are hidden, it does not suggest a
// name that differs only in its number: the typed name is more likely a hidden host.
func NearestHost(names []string, typed string, someHidden bool) string {
	withoutDigits := func(name string) string { return strings.Join(strings.FieldsFunc(name, unicode.IsDigit), "") }
	if near := Nearest(names, typed); !someHidden || withoutDigits(near) != withoutDigits(typed) {
		return near
	}
	return ""
}
