// Package awserr gives fleet's errors the codes and messages that AWS clients expect.
//
// SDKs decide by the code whether to retry, and Terraform whether a resource is gone. An operation sets
// the codes that only it can know with Recode, and Describe derives the rest from the error's kind.
package awserr

import (
	"cmp"
	"errors"
	"fmt"

	"fleet/node/fleet"
	"fleet/node/lib/awsjson"
	"fleet/node/operator"
	"fleet/node/spec/sso"
)

// Error codes that several packages use. Those of the protocol are in package awsjson.
const (
	DryRunPassed           = "DryRunOperation"
	InvalidDocumentVersion = "InvalidDocumentVersion"
	InvalidFilter          = "InvalidFilter"
	LimitExceeded          = "ResourceLimitExceededException"
	Serialization          = "SerializationException"
	TargetNotConnected     = "TargetNotConnected"
	TokenMismatch          = "IdempotentParameterMismatch"
	UnknownKey             = "UnrecognizedClientException"
)

// Unsupported rejects something that SSM has and fleet lacks.
func Unsupported(format string, args ...any) *fleet.Error {
	return awsjson.Invalidf("fleet does not support %s", fmt.Sprintf(format, args...))
}

// Recode gives an error of one kind the code that SSM has for it, and returns others unchanged.
// A usage error of the library counts as fleet.Invalid.
func Recode(err error, kind fleet.Kind, code string) error {
	if err == nil || KindOf(err) != kind {
		return err
	}
	return fleet.CodeErrorf(kind, code, "%w", err)
}

// KindOf is like fleet.KindOf, but a usage error of the operator library counts as fleet.Invalid.
func KindOf(err error) fleet.Kind {
	if errors.As(err, new(*operator.UsageError)) {
		return fleet.Invalid
	}
	return fleet.KindOf(err)
}

// CodeOf returns the code that err already has, if any.
func CodeOf(err error) string {
	if e, ok := errors.AsType[*fleet.Error](err); ok {
		return e.Code
	}
	return ""
}

// Describe returns the AWS error code and message for err.
func Describe(err error) (code, message string) {
	if CodeOf(err) == fleet.CodeNonceReused { // see Call.Once in package call
		return awsjson.Validation, "an earlier attempt at this request succeeded: it was not repeated, and its response cannot be reproduced"
	}

	hint := fleet.HintOf(err)
	if usage, ok := errors.AsType[*operator.UsageError](err); ok {
		hint = usage.Hint
	}
	if KindOf(err) == fleet.Unauthenticated && hint != sso.LoginHint { // the fleet's other hints are for users of its CLI
		hint = "this access key stands for a lease or operator that is no longer valid; ask a fleet administrator for a new one"
	}

	code = awsCode(err)
	message = err.Error()
	if known := awsMessageOf(code, err); known != "" {
		message = known + " (fleet: " + message + ")"
	}
	if hint != "" {
		message += " (hint: " + hint + ")"
	}
	return code, message
}

// awsCode returns the AWS error code for err. A NotFound error does not get
// one of SSM's "does not exist" codes by default: it may be about another object, and
// Terraform would conclude that the resource it manages was deleted.
func awsCode(err error) string {
	switch KindOf(err) {
	case fleet.Denied:
		return awsjson.AccessDenied
	case fleet.Unauthenticated, fleet.Expired:
		return UnknownKey
	case fleet.Throttled:
		return awsjson.Throttling
	case fleet.NoQuorum, fleet.NotLeader, fleet.Unavailable:
		return awsjson.Unavailable
	case fleet.Other, fleet.Unknown, fleet.Corrupt:
		return awsjson.Internal
	}
	return cmp.Or(CodeOf(err), awsjson.Validation)
}
