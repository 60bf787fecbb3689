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

// describeError returns the AWS error code and message for err. A NotFound error does not get
// one of SSM's "does not exist" codes by default: it may be about another object, and
// Terraform would conclude that the resource it manages was deleted.
func describeError(err error) (code, message string) {
	if codeOf(err) == fleet.CodeNonceReused { // see call.once
		return awsjson.Validation, "an earlier attempt at this request succeeded: it was not repeated, and its response cannot be reproduced"
	}
	message, hint := err.Error(), fleet.HintOf(err)
	if usage, ok := errors.AsType[*operator.UsageError](err); ok {
		hint = usage.Hint
	}
	if kindOf(err) == fleet.Unauthenticated && hint != sso.LoginHint { // the fleet's other hints are for users of its CLI
		hint = "this access key stands for a lease or operator that is no longer valid; ask a fleet administrator for a new one"
	}
	if hint != "" {
		message += " (hint: " + hint + ")"
	}
	switch kindOf(err) {
	case fleet.Denied:
		return awsjson.AccessDenied, message
	case fleet.Unauthenticated, fleet.Expired:
		return unknownKey, message
	case fleet.Throttled:
		return awsjson.Throttling, message
	case fleet.NoQuorum, fleet.NotLeader, fleet.Unavailable:
		return awsjson.Unavailable, message
	case fleet.Other, fleet.Unknown, fleet.Corrupt:
		return awsjson.Internal, message
	}
	return cmp.Or(codeOf(err), awsjson.Validation), message
}
