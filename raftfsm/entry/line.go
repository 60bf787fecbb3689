package entry

import (
	"slices"
	"strconv"
	"unicode/utf8"

	"fleet/node/fleet"
)

// Voters of different releases must write identical audit lines. encoding/json does not
// promise that, so this file encodes them.

// Limits of an audit line. Text limits count encoded bytes.
const (
	MaxLine      = 28 << 10
	MaxLineHosts = 64
	MaxLineText  = 4096 // limit for Target, and for each value in Detail or Parameters

	maxLineWord = 128 // limit for keys and other fields
	maxLineName = 64  // limit for a host name
	maxLineID   = 20  // limit for a node ID
	maxLineKeys = 24
	maxLineMap  = 5 << 10 // beyond this size, a map's remaining keys and values are shortened
	shortText   = 40
)

// Truncated is appended to text that was cut to fit an audit line.
const Truncated = "…"

// EncodeLine returns a record as one line of JSON, without a line feed. It truncates what
// exceeds the limits, and replaces invalid UTF-8.
func EncodeLine(r *fleet.AuditRecord) []byte {
	const typicalSize = 768
	b := make([]byte, 0, typicalSize)
	field := func(key, value string, limit int) {
		if value != "" {
			b = append(b, `,"`...)
			b = append(b, key...)
			b = append(b, `":`...)
			b = appendText(b, value, limit)
		}
	}

	b = append(b, `{"Seq":`...)
	b = strconv.AppendUint(b, r.Seq, 10)
	field("Time", r.Time, maxLineWord)
	field("Kind", string(r.Kind), shortText)
	field("Action", r.Action, maxLineWord)
	field("Outcome", r.Outcome, shortText)
	field("Operator", string(r.Operator), maxLineWord)
	field("Parent", string(r.Parent), maxLineWord)
	field("Address", r.Address, maxLineWord)
	field("Target", r.Target, MaxLineText)
	if r.Count != 0 {
		b = append(b, `,"Count":`...)
		b = strconv.AppendInt(b, int64(r.Count), 10)
	}

	b = appendHosts(b, r.Hosts)
	b = appendMap(b, `,"Detail":{`, r.Detail)
	b = appendMap(b, `,"Parameters":{`, r.Parameters)

	field("Voter", string(r.Voter), shortText)
	field("Observed", r.Observed, shortText)
	if r.Epoch != 0 {
		b = append(b, `,"Epoch":`...)
		b = strconv.AppendUint(b, uint64(r.Epoch), 10)
	}
	b = append(b, `,"Index":`...)
	b = strconv.AppendUint(b, r.Index, 10)
	field("Prev", r.Prev, maxLineWord)
	return append(b, '}')
}

// appendHosts appends the field Hosts with up to MaxLineHosts entries, unless there are none.
func appendHosts(b []byte, hosts []fleet.AuditHost) []byte {
	if len(hosts) == 0 {
		return b
	}

	b = append(b, `,"Hosts":[`...)
	for _, h := range hosts[:min(len(hosts), MaxLineHosts)] {
		b = append(b, `{"InstanceId":`...)
		b = appendText(b, string(h.ID), maxLineID)
		b = append(b, `,"Name":`...)
		b = appendText(b, h.Name, maxLineName)
		b = append(b, `},`...)
	}
	b[len(b)-1] = ']' // replaces the last comma
	return b
}

// appendMap appends m as a JSON object, omitting empty values. If some entries do not fit, it
// drops them and adds one whose key and value are Truncated.
func appendMap(b []byte, opening string, m map[string]string) []byte {
	keys := make([]string, 0, maxLineKeys)
	for key, value := range m {
		if value != "" {
			keys = append(keys, key)
		}
	}
	if len(keys) == 0 {
		return b
	}
	slices.Sort(keys)

	// Limits shrink as the map uses up its space, but every entry keeps a short text.
	start := len(b)
	shrink := func(limit int) int {
		left := maxLineMap - (len(b) - start)
		return max(shortText, min(limit, left))
	}

	b = append(b, opening...)
	for i, key := range keys {
		if i == maxLineKeys {
			b = append(b, `"`+Truncated+`":"`+Truncated+`",`...)
			break
		}
		b = appendText(b, key, shrink(maxLineWord))
		b = append(b, ':')
		b = appendText(b, m[key], shrink(MaxLineText))
		b = append(b, ',')
	}
	b[len(b)-1] = '}' // replaces the last comma
	return b
}

// appendText appends a JSON string that has no control character, line separator or
// change of writing direction.
func appendText(b []byte, text string, limit int) []byte {
	const hex = "0123456789abcdef"
	b = append(b, '"')
	start := len(b)

	// Most text needs no escapes, so copy as much as possible at once.
	plain := 0
	end := min(len(text), limit)
	for plain < end && isPlain(text[plain]) {
		plain++
	}
	b = append(b, text[:plain]...)

	for _, r := range text[plain:] {
		before := len(b)
		switch {
		case r == '"' || r == '\\':
			b = append(b, '\\', byte(r))
		case r == '\n':
			b = append(b, `\n`...)
		case isControl(r), changesLayout(r):
			// Write \uXXXX, with four bits in each digit.
			b = append(b, '\\', 'u', hex[r>>12], hex[r>>8&15], hex[r>>4&15], hex[r&15])
		default:
			b = utf8.AppendRune(b, r)
		}

		// Take back the whole character, so that no escape or UTF-8 sequence is split.
		if len(b)-start > limit {
			b = append(b[:before], Truncated...)
			break
		}
	}
	return append(b, '"')
}

// isPlain reports whether c is printable ASCII that needs no escape in JSON.
func isPlain(c byte) bool { return ' ' <= c && c <= '~' && c != '"' && c != '\\' }

// changesLayout reports whether r separates lines or changes the writing direction.
func changesLayout(r rune) bool {
	separatorOrOverride := 0x2028 <= r && r <= 0x202e
	isolate := 0x2066 <= r && r <= 0x2069
	return separatorOrOverride || isolate
}
