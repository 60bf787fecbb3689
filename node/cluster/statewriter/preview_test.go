package statewriter

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/trust/ops"
	"fleet/raftfsm/state"
)

// A preview needs no signature, so it must change nothing. It applies the same permissions and checks as
// the real requests, and stops at the first that fails.
func TestPreview(t *testing.T) {
	t.Parallel()
	withLeader(t, "", func(t *testing.T, l *leader) {
		l.addOperator("pat", webTeam...)
		l.mustSend(put("ada", fleet.GrantType, "/db", grantToDatabases))
		preview := func(by string, requests ...request) (after *state.Store, err error) {
			var changes []fleet.ProposedChange
			for _, r := range requests {
				changes = append(changes, fleet.ProposedChange{Operation: r.operation, Body: r.body})
			}
			err = l.wantNoEntry(func() error {
				_, after, err = l.Preview(t.Context(), fleet.OperatorName(by), keyOf(by).Public().ID(), changes)
				return err
			})
			return after, err
		}

		after, err := preview("pat", addLabel("pat", "web1", "rack", "7"), addLabel("pat", "web1", "role", "db"))
		testcheck.Error(t, err, fleet.Denied, "role=db")
		if labels := after.Node(idOf("web1")).Labels; labels["rack"] != "7" || labels["role"] != "" {
			t.Errorf("the preview has the labels %v, want only the first change", labels)
		}
		if labels := l.cfg.FSM.Store().Node(idOf("web1")).Labels; labels["rack"] != "" {
			t.Errorf("the real state has the labels %v, want no rack", labels)
		}

		_, err = preview("pat", removeLabel("pat", "web1", "team"))
		testcheck.Error(t, err, fleet.Denied, ops.RemoveTagsFromResource.Name)

		// This handler has an effect outside the state.
		_, err = preview("ada", call("ada", ops.RotateSecretKey.Name, fleet.RotateSecretKeyRequest{}))
		testcheck.Error(t, err, fleet.Invalid, "has no preview")
	})
}
