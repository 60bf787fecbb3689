package client

import (
	"encoding/json"
	"errors"

	"fleet/node/compat"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/ssm"
	"fleet/raftfsm/entry"
)

// ErrOldVoters is in the error chain of a SendCommand that was rejected because
// the leader does not have the requested version of a built-in document.
var ErrOldVoters = errors.New("the voters need an upgrade")

// explainOldVoters rewrites the error with which a leader of an older release rejects a SendCommand
// that needs a newer one. Such a leader cannot know that it is too old, and blames the request, so
// the cases are recognized by their wording. Other errors are returned unchanged.
func explainOldVoters(body []byte, err error) error {
	var rejected *fleet.Error
	if !errors.As(err, &rejected) {
		return err
	}
	if rejected.Kind != fleet.Invalid && rejected.Kind != fleet.NotFound {
		return err
	}
	var req ssm.SendCommandRequest
	if json.Unmarshal(body, &req) != nil {
		return err
	}

	// A request that an old release would run with wrong values carries this parameter on purpose,
	// so that it is rejected instead.
	if compat.RejectsParameter(rejected.Message, document.NeedsUpgrade) {
		return newOldVotersError("InvalidParameters",
			"this request needs a stored StringList, a secret without a leading /, or a value escaped in JSON or YAML text")
	}

	// Long host lists are sent in this field, which an old leader rejects as an unknown key.
	// InvalidTarget comes from a leader that knows the field.
	if compat.RejectsPackedHosts(rejected.Message) && rejected.Code != "InvalidTarget" {
		return fleet.Errorf(fleet.Invalid, "the voters run a release in which one command can list at most %d hosts", entry.MaxTargetNodes).
			WithHint("select fewer hosts, or upgrade the voters: fleet upgrade --help")
	}

	// The remaining case is a version of a built-in document that this client has and the leader lacks.
	content, version, ok := document.BuiltinByDigest(req.DocumentName, req.DocumentHash)
	if !ok {
		return err
	}
	doc, parseErr := document.Parse(content)
	if parseErr != nil {
		return err
	}
	if !lacksVersion(rejected.Message, &req, doc) {
		return err
	}
	return newOldVotersError("InvalidDocumentVersion", "this request needs version "+version+" of "+req.DocumentName)
}

// lacksVersion reports whether a leader's message shows that it does not have doc, the requested
// version of a built-in document. Such a leader validates req against version 1, if it has that.
func lacksVersion(message string, req *ssm.SendCommandRequest, doc *document.Document) bool {
	if compat.RejectsDocument(message, req.DocumentName, req.DocumentHash) {
		return true
	}

	// Only the parameters of doc count. Any other unknown parameter is a mistake in the request.
	for name := range doc.Parameters {
		if compat.RejectsParameter(message, name) {
			return true
		}
	}
	return false
}

// newOldVotersError returns an error that wraps ErrOldVoters. need describes what the request requires.
func newOldVotersError(code, need string) error {
	e := fleet.CodeErrorf(fleet.Invalid, code, "%s, which the voters do not support", need)
	e.Err = hiddenError{ErrOldVoters}
	return e.WithHint("upgrade the voters first: fleet upgrade --help")
}
