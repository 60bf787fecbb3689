package consensus

import (
	"strings"
	"testing"
	"testing/synctest"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/definitions"
	"fleet/node/operator/folders"
	"fleet/node/sim"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
	"fleet/raftfsm/entry"
)

// A voter that predates atomic changes cannot apply a folder in one entry. --strict reports that,
// and a plain apply works in several steps, with a warning.
func TestApplyBelowChangeLevel(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const voters, otherHosts, withContents = 1, 0, false
		f := sim.NewWith(t, voters, otherHosts, sim.Options{Levels: map[string]uint32{"n1": entry.Level7 - 1}})
		defer f.StopAll()
		api, err := client.Open(t.Context(), f.Credential, client.Options{Dial: f.OperatorHost.DialContext})
		testcheck.NoError(t, err)
		defer api.Close()

		attributes := map[string]string{definition.ParameterType: definition.TypeString}
		items := []*folder.Item{
			{Type: definition.Parameter, Name: "/a", Content: []byte("1"), Attributes: attributes},
			{Type: definition.Parameter, Name: "/b", Content: []byte("2"), Attributes: attributes},
		}
		plan, err := folders.Compare(t.Context(), api, "", items, folders.Scope{}, withContents)
		testcheck.NoError(t, err)

		mistakes, err := plan.AtomicityMistakes(t.Context(), api)
		if err != nil || len(mistakes) != 1 {
			t.Errorf("--strict finds the mistakes %v, %v; want one about the old voter", mistakes, err)
		}

		var warning string
		testcheck.NoError(t, plan.Commit(t.Context(), api, func(w []fleet.Warning) { warning = w[0].Message }))
		if !strings.Contains(warning, "in several steps") {
			t.Errorf("the warning is %q, want it to say \"in several steps\"", warning)
		}
		_, err = definitions.Find(t.Context(), api, definition.Parameter, "/a")
		testcheck.NoError(t, err)

		// An older voter would stop at the entry, so the leader must not propose it.
		testcheck.Error(t, api.ApplyChange(t.Context(), nil, fleet.ChangeBasis{}), fleet.Conflict, "feature level 7")
	})
}
