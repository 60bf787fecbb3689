package webhook

// The stored value that describes a webhook.

import (
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"

	"fleet/node/lib/storedtext"
)

type integration struct {
	url     string
	header  http.Header
	payload []byte // the default body
}

// parseIntegration parses a URL, or the JSON of an SSM webhook integration. Its errors never
// include the input, which is secret.
func parseIntegration(text string) (*integration, error) {
	decoded, err := storedtext.Decode([]byte(text))
	if err != nil {
		return nil, errors.New("the value is not UTF-8 text")
	}
	text = strings.TrimSpace(string(decoded))
	if !strings.HasPrefix(text, "{") {
		return &integration{url: text, header: http.Header{}}, nil
	}

	var stored struct { // JSON keys are case-insensitive
		Description, URL string
		Headers          map[string]string
		Payload, Body    json.RawMessage // alternative names for the request body
	}
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.DisallowUnknownFields()
	isOneObject := decoder.Decode(&stored) == nil && decoder.Decode(new(any)) == io.EOF
	if !isOneObject || stored.URL == "" {
		return nil, errors.New(`expected a URL, or a JSON object with "url" and optionally "headers" (a map of strings), "payload" and "description"`)
	}

	in := &integration{url: stored.URL, header: http.Header{}, payload: stored.Payload}
	if in.payload == nil {
		in.payload = stored.Body
	}

	// A JSON string is sent without its quotes, and any other value as JSON.
	var plain string
	if json.Unmarshal(in.payload, &plain) == nil {
		in.payload = []byte(plain)
	}

	for _, name := range slices.Sorted(maps.Keys(stored.Headers)) {
		value := strings.TrimSpace(stored.Headers[name])
		name = strings.TrimSpace(name)
		if !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) {
			return nil, errors.New("a header has an invalid name, or a line break or control character in its value")
		}
		in.header.Add(name, value)
	}
	return in, nil
}
