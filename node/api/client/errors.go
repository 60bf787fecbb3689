package client

import (
	"cmp"
	"encoding/json"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"fleet/node/fleet"
)

// ErrorBody is a JSON error response: SSM's format with additional fields.
type ErrorBody struct {
	Type    string      `json:"__type"` // SSM's error code, or else the name of the kind
	Message string      `json:"message"`
	Hint    string      `json:"hint,omitempty"`
	Kind    fleet.Kind  `json:"kind"`
	Cause   fleet.Cause `json:"cause,omitempty"`
}

// BodyOf converts an error to a response body. Errors without a kind should be logged instead of sent.
func BodyOf(err *fleet.Error) ErrorBody {
	return ErrorBody{
		Type:    cmp.Or(err.Code, typeName(err.Kind)),
		Message: err.Message,
		Hint:    cmp.Or(err.Hint, fleet.HintOf(err)),
		Kind:    err.Kind,
		Cause:   fleet.CauseOf(err),
	}
}

// typeName converts a kind to an error type name, such as "no quorum" to NoQuorum.
func typeName(k fleet.Kind) string {
	var name strings.Builder
	for word := range strings.FieldsSeq(k.String()) {
		name.WriteString(strings.ToUpper(word[:1]) + word[1:])
	}
	return name.String()
}

// Err converts the body to an error.
func (b ErrorBody) Err() *fleet.Error {
	e := fleet.Errorf(b.Kind, "%s", b.Message).Because(b.Cause)
	if b.Type != typeName(b.Kind) {
		e.Code = b.Type
	}
	if b.Hint != "" {
		e = e.WithHint("%s", b.Hint)
	}
	return e
}

// longestRetry caps the Retry-After delay.
const longestRetry = time.Minute

// retryAfter parses a Retry-After header in seconds. It returns 0 for any other format.
func retryAfter(header string) time.Duration {
	seconds, err := strconv.ParseUint(header, 10, 16)
	if err != nil {
		return 0
	}
	return min(time.Duration(seconds)*time.Second, longestRetry)
}

// maxQuotedBody is the size of the largest response in an unknown format that an error quotes.
const maxQuotedBody = 200

// ParseError converts an HTTP error response to an error.
func ParseError(status int, body []byte) *fleet.Error {
	var b ErrorBody
	if err := json.Unmarshal(body, &b); err == nil && b.Type != "" {
		return b.Err()
	}

	text := string(body)
	if len(text) > maxQuotedBody || !utf8.ValidString(text) {
		text = "no message"
	}
	return fleet.Errorf(fleet.Other, "status %d: %s", status, strings.TrimSpace(text))
}
