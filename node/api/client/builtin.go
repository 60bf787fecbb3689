package client

import (
	"encoding/json"
	"errors"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/ssm"
	"fleet/raftfsm/entry"
)

// ErrOldVoters is in the error chain of a SendCommand that was rejected because
// the leader does not have the requested version of a built-in document.
var ErrOldVoters = errors.New("the voters need an upgrade")

// explainOldVoters rewrites the error from a leader that lacks the requested version of a
// built-in document. Such a leader validates SendCommand against version 1, and so reports an
// unknown parameter, a wrong digest or a missing document. It also explains the rejection of
// document.NeedsUpgrade. Other errors are returned unchanged.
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

	if strings.Contains(rejected.Message, `the document has no parameter "`+document.NeedsUpgrade+`"`) {
		return oldVoters("InvalidParameters",
			"this request needs a stored StringList, a secret without a leading /, or a value escaped in JSON or YAML text")
	}
	if strings.Contains(rejected.Message, "PackedInstanceIds") && rejected.Code != "InvalidTarget" {
		return fleet.Errorf(fleet.Invalid, "the voters run a release in which one command can list at most %d hosts", entry.MaxTargetNodes).
			WithHint("select fewer hosts, or upgrade the voters: fleet upgrade --help")
	}

	content, version, ok := document.BuiltinByDigest(req.DocumentName, req.DocumentHash)
	if !ok {
		return err
	}
	d, unreadable := document.Parse(content)
	if unreadable != nil {
		return err
	}

	old := strings.Contains(rejected.Message, "the request asks for "+req.DocumentHash) ||
		strings.Contains(rejected.Message, `there is no document "`+req.DocumentName+`"`)
	for name := range d.Parameters {
		old = old || strings.Contains(rejected.Message, `the document has no parameter "`+name+`"`)
	}
	if !old {
		return err
	}
	return oldVoters("InvalidDocumentVersion", "this request needs version "+version+" of "+req.DocumentName)
}

func oldVoters(code, need string) error {
	e := fleet.CodeErrorf(fleet.Invalid, code, "%s, which the voters do not support", need)
	e.Err = hiddenError{ErrOldVoters}
	return e.WithHint("upgrade the voters first: fleet upgrade --help")
}
