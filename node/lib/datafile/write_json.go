package datafile

import (
	"bytes"
	"encoding/json"
	"strings"
)

// JSON returns the value as compact JSON.
func (n *Node) JSON() []byte { return appendJSON(nil, n) }

// appendJSON keeps the order of keys. A number that JSON cannot spell, such as 0755, becomes a string.
func appendJSON(b []byte, v *Node) []byte {
	switch v.Kind {
	case Map:
		b = append(b, '{')
		for _, p := range v.Pairs {
			b = appendQuoted(b, p.Key)
			b = append(b, ':')
			b = appendJSON(b, p.Value)
			b = append(b, ',')
		}
		return append(bytes.TrimSuffix(b, []byte(",")), '}')
	case List:
		b = append(b, '[')
		for _, item := range v.Items {
			b = appendJSON(b, item)
			b = append(b, ',')
		}
		return append(bytes.TrimSuffix(b, []byte(",")), ']')
	case Null:
		return append(b, "null"...)
	}

	// YAML also accepts True and TRUE.
	if text := strings.ToLower(v.Text); v.Kind != String && json.Valid([]byte(text)) {
		return append(b, text...)
	}
	return appendQuoted(b, v.Text)
}

func appendQuoted(b []byte, text string) []byte {
	buffer := bytes.NewBuffer(b)
	encoder := json.NewEncoder(buffer)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(text) // a string and a buffer cannot fail
	return bytes.TrimSuffix(buffer.Bytes(), []byte("\n"))
}
