package gateway

import (
	"cmp"
	"errors"
	"fmt"

	"fleet/node/fleet"
	"fleet/node/lib/awsjson"
	"fleet/node/operator"
	"fleet/node/spec/sso"
)

const serialization = "SerializationException"

// unsupported rejects something that SSM has and fleet lacks.
func unsupported(format string, args ...any) *fleet.Error {
	return awsjson.Invalidf("fleet does not support %s", fmt.Sprintf(format, args...))
}

// recode gives an error of one kind the code that SSM has for it, and returns others unchanged.
// A usage error of the library counts as fleet.Invalid.
func recode(err error, kind fleet.Kind, code string) error {
	if err == nil || kindOf(err) != kind {
		return err
	}
	return fleet.CodeErrorf(kind, code, "%w", err)
}

func kindOf(err error) fleet.Kind {
	if errors.As(err, new(*operator.UsageError)) {
		return fleet.Invalid
	}
	return fleet.KindOf(err)
}

func codeOf(err error) string {
	if e, ok := errors.AsType[*fleet.Error](err); ok {
		return e.Code
	}
	return ""
}

// describeError returns the AWS error code and message for err.
func describeError(err error) (code, message string) {
	if codeOf(err) == fleet.CodeNonceReused { // see call.once
		return awsjson.Validation, "an earlier attempt at this request succeeded: it was not repeated, and its response cannot be reproduced"
	}

	hint := fleet.HintOf(err)
	if usage, ok := errors.AsType[*operator.UsageError](err); ok {
		hint = usage.Hint
	}
	if kindOf(err) == fleet.Unauthenticated && hint != sso.LoginHint { // the fleet's other hints are for users of its CLI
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
	switch kindOf(err) {
	case fleet.Denied:
		return awsjson.AccessDenied
	case fleet.Unauthenticated, fleet.Expired:
		return unknownKey
	case fleet.Throttled:
		return awsjson.Throttling
	case fleet.NoQuorum, fleet.NotLeader, fleet.Unavailable:
		return awsjson.Unavailable
	case fleet.Other, fleet.Unknown, fleet.Corrupt:
		return awsjson.Internal
	}
	return cmp.Or(codeOf(err), awsjson.Validation)
}
