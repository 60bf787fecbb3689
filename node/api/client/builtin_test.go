package client

import (
	"errors"
	"strings"
	"testing"

	"fleet/node/document"
	"fleet/node/fleet"
)

// The rejections are those of a leader on release 0.2.0.
func TestOldVotersAreNamed(t *testing.T) {
	content, _, _ := document.Builtin("AWS-RunDocument")
	body := []byte(`{"DocumentName":"AWS-RunDocument","DocumentHash":"` + fleet.Sum(content).String() + `"}`)
	for rejection, want := range map[*fleet.Error]string{
		fleet.Errorf(fleet.NotFound, `there is no document "AWS-RunDocument"`):           "needs version 1 of AWS-RunDocument",
		fleet.Errorf(fleet.Invalid, `the document has no parameter "FleetNeedsUpgrade"`): "needs a stored StringList",
		fleet.Errorf(fleet.NotFound, `there is no document "inner"`):                     "",
	} {
		err := explainOldVoters(body, rejection)
		if errors.Is(err, ErrOldVoters) != (want != "") || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: got %v, want %q", rejection, err, want)
		}
	}
}

func TestOldVotersRejectPackedIDs(t *testing.T) {
	rejection := fleet.Errorf(fleet.Invalid, `JSON: unknown key "PackedInstanceIds"`)
	if err := explainOldVoters([]byte("{}"), rejection); !strings.Contains(err.Error(), "at most 5000 hosts") {
		t.Errorf("got %v, want the limit", err)
	}
}
