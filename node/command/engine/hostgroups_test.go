package engine

import (
	"testing"

	"fleet/node/document"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/state"
)

// The voters replace an address that is a keyword.
func TestVotersDoNotListKeywords(t *testing.T) {
	d, err := document.Parse([]byte(`{"schemaVersion": "2.2", "mainSteps": [{"action": "fleet:file", "name": "f",
		"inputs": {"path": "/f", "template": true, "content": "{{ range hosts \"role\" }}allow {{ .Address }};{{ end }}"}}]}`))
	testcheck.NoError(t, err)

	w := newWorld(t)
	w.write(func(txn *state.Txn) {
		for _, n := range w.view().Nodes() {
			moved := *n
			moved.Address = "all:7790"
			txn.PutNode(&moved)
		}
	})

	groups, err := HostGroups(w.view(), w.view().Operator("ada"), d, nil)
	testcheck.NoError(t, err)

	if got, want := groups[0].Members[0].Address, "192.0.2.0"; got != want {
		t.Errorf("the address is %q, want %q", got, want)
	}
}
