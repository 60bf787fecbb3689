package backupapi

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/definition"
	"fleet/node/spec/parampolicy"
	"fleet/raftfsm/state"
)

func TestHeldWorkListsExpirations(t *testing.T) {
	policies, err := json.Marshal(parampolicy.List{
		{Status: parampolicy.Pending, Type: parampolicy.Expiration, Text: `{"Attributes":{"Timestamp":"2030-06-01T00:00:00Z"}}`},
	})
	testcheck.NoError(t, err)

	txn := state.New().Write()
	defer txn.Abort()
	versions := []fleet.DefinitionVersion{{N: 1}}
	annotations := []fleet.DefinitionAnnotation{{Key: fleet.PoliciesAnnotation, Value: string(policies)}}
	txn.PutDefinition(&fleet.Definition{Type: definition.Parameter, Name: "/url", Versions: versions})
	txn.PutDefinition(&fleet.Definition{Type: definition.Parameter, Name: "/token", Versions: versions, Annotations: annotations})

	for year, want := range map[int]string{2030: "expires at 2030-06-01", 2031: "is deleted at once"} {
		work := heldWork(txn.View, time.Date(year, time.January, 1, 0, 0, 0, 0, time.UTC))
		if len(work) != 1 || work[0].Name != "/token" || !strings.HasPrefix(work[0].Change, want) {
			t.Errorf("in %d: got %+v, want %q", year, work, want)
		}
	}
}
