// Package awsjson is the server side of AWS's JSON protocol: responses, errors and paging.
// The hosts' parameter endpoint and the gateway share it.
package awsjson

import (
	"encoding/json"
	"net/http"

	"fleet/node/fleet"
)

const (
	// ContentType is the media type of requests and responses.
	ContentType = "application/x-amz-json-1.1"
	// TargetPrefix precedes the operation in the header X-Amz-Target.
	TargetPrefix = "AmazonSSM."
)

// Error codes that any operation can return.
const (
	Validation       = "ValidationException"
	AccessDenied     = "AccessDeniedException"
	Throttling       = "ThrottlingException"
	UnknownOperation = "UnknownOperationException"
	TooLarge         = "RequestEntityTooLargeException"
	Internal         = "InternalServerError"
	Unavailable      = "ServiceUnavailable"
)

// Errorf returns an error that SDKs report under a code.
func Errorf(code, format string, args ...any) *fleet.Error {
	return fleet.CodeErrorf(fleet.Invalid, code, format, args...)
}

// Invalidf returns a ValidationException.
func Invalidf(format string, args ...any) *fleet.Error { return Errorf(Validation, format, args...) }

// Status returns the HTTP status of an error code. SDKs retry those from 500 on.
func Status(code string) int {
	switch code {
	case Internal:
		return http.StatusInternalServerError
	case Unavailable:
		return http.StatusServiceUnavailable
	case TooLarge:
		return http.StatusRequestEntityTooLarge
	}
	return http.StatusBadRequest
}

// Write sends a response whose body is JSON.
func Write(w http.ResponseWriter, status int, body []byte) {
	w.Header().Set("Content-Type", ContentType)
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_, _ = w.Write(body) // fails only if the client has disconnected
}

// WriteError sends an error.
func WriteError(w http.ResponseWriter, code, message string) {
	// The model spells the member in both ways, and some SDKs read only the modeled one.
	body, _ := json.Marshal(map[string]string{"__type": code, "message": message, "Message": message}) //nolint:errcheck // text always encodes
	w.Header().Set("X-Amzn-Errortype", code)
	Write(w, Status(code), body)
}
