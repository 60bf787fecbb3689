package engine

import (
	"testing"

	"fleet/node/document"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// From Level8, the voters replace an address that is a keyword, which also protects older hosts.
func TestVotersDoNotListKeywords(t *testing.T) {
	d, err := document.Parse([]byte(`{"schemaVersion": "2.2", "mainSteps": [{"action": "fleet:file", "name": "f",
		"inputs": {"path": "/f", "template": true, "content": "{{ range hosts \"role\" }}allow {{ .Address }};{{ end }}"}}]}`))
	testcheck.NoError(t, err)

	for level, want := range map[uint32]string{entry.Level8 - 1: "all", entry.Level8: "192.0.2.0"} {
		w := newWorld(t)
		w.write(func(txn *state.Txn) {
			txn.SetFeatures(level, w.stamp())
			for _, n := range w.view().Nodes() {
				moved := *n
				moved.Address = "all:7790"
				txn.PutNode(&moved)
			}
		})

		groups, err := HostGroups(w.view(), w.view().Operator("ada"), d, nil)
		testcheck.NoError(t, err)

		if got := groups[0].Members[0].Address; got != want {
			t.Errorf("at level %d, the address is %q, want %q", level, got, want)
		}
	}
}
