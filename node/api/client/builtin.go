package client

import "errors"

// ErrOldVoters is in the error chain of a SendCommand that was rejected because
// the leader does not have the requested version of a built-in document.
var ErrOldVoters = errors.New("the voters need an upgrade")
