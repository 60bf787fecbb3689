package api

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

func TestOldClientIsToldToUpgrade(t *testing.T) {
	f := newFixture(t)
	for _, test := range []struct {
		client, operation, level string
		refused                  bool
	}{
		{"this release", "DescribeNodes", fmt.Sprint(entry.MaxLevel), false},
		{"the previous release", "GetTrust", fmt.Sprint(entry.MinLevel), false},
		{"the previous release, which omits its level here", "DescribeNodes", "", false},
		{"an older release", "DescribeNodes", fmt.Sprint(entry.MinLevel - 1), true},
		{"a release that never sends a level", "GetTrust", "", true},
	} {
		_, body := f.post(test.operation, `{}`, http.Header{client.LevelHeader: {test.level}})

		if refused := strings.Contains(body, "upgrade this client to 1.2.3"); refused != test.refused {
			t.Errorf("%s: got %s, want a refusal: %t", test.client, body, test.refused)
		}
	}
}

func TestClientRefusesAnOldFleet(t *testing.T) {
	f := newFixture(t)
	f.write(func(txn *state.Txn) { txn.SetFeatures(entry.MinLevel-1, 1) })

	_, err := f.open()

	testcheck.Error(t, err, fleet.Conflict, "upgrade all voters to "+entry.MinRelease+" first")
}
