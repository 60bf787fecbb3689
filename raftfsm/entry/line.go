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
	maxLineKeys = 24
	maxLineMap  = 5 << 10 // beyond this size, a map's remaining keys and values are shortened
	shortText   = 40
)

// Truncated is appended to text that was cut to fit an audit line.
const Truncated = "…"

// EncodeLine returns a record as one line of JSON, without a line feed. It truncates what
// exceeds the limits, and replaces invalid UTF-8.
func EncodeLine(r *fleet.AuditRecord) []byte {
	b := strconv.AppendUint(append(make([]byte, 0, 768), `{"Seq":`...), r.Seq, 10)
	field := func(key, value string, limit int) {
		if value != "" {
			b = appendText(append(append(append(b, `,"`...), key...), `":`...), value, limit)
		}
	}
	field("Time", r.Time, maxLineWord)
	field("Kind", string(r.Kind), shortText)
	field("Action", r.Action, maxLineWord)
	field("Outcome", r.Outcome, shortText)
	field("Operator", string(r.Operator), maxLineWord)
	field("Parent", string(r.Parent), maxLineWord)
	field("Address", r.Address, maxLineWord)
	field("Target", r.Target, MaxLineText)
	if r.Count != 0 {
		b = strconv.AppendInt(append(b, `,"Count":`...), int64(r.Count), 10)
	}
	if len(r.Hosts) > 0 {
		b = append(b, `,"Hosts":[`...)
		for _, h := range r.Hosts[:min(len(r.Hosts), MaxLineHosts)] {
			b = appendText(append(b, `{"InstanceId":`...), string(h.ID), 20)
			b = append(appendText(append(b, `,"Name":`...), h.Name, maxLineName), `},`...)
		}
		b[len(b)-1] = ']'
	}
	b = appendMap(b, `,"Detail":{`, r.Detail)
	b = appendMap(b, `,"Parameters":{`, r.Parameters)
	field("Voter", string(r.Voter), shortText)
	field("Observed", r.Observed, shortText)
	if r.Epoch != 0 {
		b = strconv.AppendUint(append(b, `,"Epoch":`...), uint64(r.Epoch), 10)
	}
	b = strconv.AppendUint(append(b, `,"Index":`...), r.Index, 10)
	field("Prev", r.Prev, maxLineWord)
	return append(b, '}')
}

// appendMap appends m as a JSON object, omitting empty values. If some entries do not fit, it
// drops them and adds the key "Truncated".
func appendMap(b []byte, opening string, m map[string]string) []byte {
	keys := make([]string, 0, maxLineKeys)
	for key, value := range m {
		if value != "" {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	start, written := len(b), 0
	for _, key := range keys {
		if written == maxLineKeys {
			b = append(b, `"`+Truncated+`":"`+Truncated+`",`...)
			break
		}
		if written++; written == 1 {
			b = append(b, opening...)
		}
		b = append(appendText(b, key, max(shortText, min(maxLineWord, maxLineMap-(len(b)-start)))), ':')
		b = append(appendText(b, m[key], max(shortText, min(MaxLineText, maxLineMap-(len(b)-start)))), ',')
	}
	if written > 0 {
		b[len(b)-1] = '}'
	}
	return b
}

// appendText appends a JSON string that has no control character, line separator or
// change of writing direction.
func appendText(b []byte, text string, limit int) []byte {
	const hex = "0123456789abcdef"
	b = append(b, '"')
	start := len(b)
	plain := 0
	for end := min(len(text), limit); plain < end && text[plain] >= 0x20 && text[plain] < 0x7f && text[plain] != '"' && text[plain] != '\\'; {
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
		case r < 0x20, r >= 0x7f && r < 0xa0, r >= 0x2028 && r <= 0x202e, r >= 0x2066 && r <= 0x2069:
			b = append(b, '\\', 'u', hex[r>>12], hex[r>>8&15], hex[r>>4&15], hex[r&15])
		default:
			b = utf8.AppendRune(b, r)
		}
		if len(b)-start > limit {
			b = append(b[:before], Truncated...)
			break
		}
	}
	return append(b, '"')
}
