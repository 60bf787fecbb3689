package api

import (
	"net/http"
	"strings"
	"testing"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

func TestListingNamesDefinitionsOfNewerTypes(t *testing.T) {
	f := newFixture(t)
	f.define(fleet.SnapshotLabelType, "prod", []byte(`{"Snapshot":"december"}`)) // a type of level 6

	// No type is above entry.MinLevel, and only an older fleet answers clients below that level.
	f.write(func(txn *state.Txn) { txn.SetFeatures(entry.Level6, 1) })

	const named = `"Unsupported":[{"Noun":"snapshot label","Kind":"snapshot-label","Name":"prod"}]`
	for level, want := range map[string]bool{"": false, "5": true, "6": false} {
		_, body := f.post("DescribeDefinitions", `{"Type": "Document"}`, http.Header{client.LevelHeader: {level}})
		if got := strings.Contains(body, named); got != want {
			t.Errorf("client at level %q: got %s, want the label named: %t", level, body, want)
		}
	}
}
