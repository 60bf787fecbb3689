package gateway

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/spec/sso"
)

func TestEndedLoginSaysHowToLogIn(t *testing.T) {
	code, message := awserr.Describe(fleet.Errorf(fleet.Unauthenticated, "it expired").WithHint(sso.LoginHint))
	if code != awserr.UnknownKey || message != "The security token included in the request is invalid. (fleet: it expired) (hint: log in again with: fleet login --sso)" {
		t.Errorf("got %s: %s", code, message)
	}
}
