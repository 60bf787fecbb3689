package api

import (
	"testing"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
)

func TestBasisRevealsNothing(t *testing.T) {
	w := newTeams(t)
	w.define(entry.ParameterType, "/db/hidden", []byte("1"))
	accept := func(string, []byte, []byte) ([]byte, error) { return []byte("{}"), nil }
	w.stateWriter.set(func(c *fakeStateWriter) { c.mutate = accept })

	var noChanges []client.ChangeGroup
	rightGuess := fleet.ChangeBasis{Unchanged: []fleet.NewestVersion{{Type: entry.ParameterType, Name: "/db/hidden", Version: 1}}}
	testcheck.NoError(t, w.client().ApplyChange(t.Context(), noChanges, rightGuess))
	testcheck.Error(t, w.lead.client().ApplyChange(t.Context(), noChanges, rightGuess), fleet.Conflict, "no longer the newest")
}
