package paramexpiry

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/definition"
	"fleet/node/spec/parampolicy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

func january(day int) time.Time { return time.Date(2030, time.January, day, 0, 0, 0, 0, time.UTC) }

func newState(t *testing.T) *state.Txn {
	txn := state.New().Write()
	t.Cleanup(txn.Abort)
	txn.SetFeatures(entry.MaxLevel, january(1).UnixNano())
	return txn
}

// putParameter stores a parameter that expires on January 20.
func putParameter(t *testing.T, txn *state.Txn, status string, modified time.Time) {
	policies, err := json.Marshal(parampolicy.List{
		{Status: status, Type: parampolicy.Expiration, Text: `{"Attributes":{"Timestamp":"2030-01-20T00:00:00Z"}}`},
		{Status: status, Type: parampolicy.ExpirationNotification, Text: `{"Attributes":{"Before":48,"Unit":"Hours"}}`},
		{Status: status, Type: parampolicy.NoChangeNotification, Text: `{"Attributes":{"After":"5","Unit":"Days"}}`},
	})
	testcheck.NoError(t, err)

	txn.PutDefinition(&fleet.Definition{
		Type:        definition.Parameter,
		Name:        "/token",
		Versions:    []fleet.DefinitionVersion{{N: 1, Stamp: modified.UnixNano()}},
		Annotations: []fleet.DefinitionAnnotation{{Key: fleet.PoliciesAnnotation, Value: string(policies)}},
	})
}

// wantActions updates the conditions as Apply does, and compares what changes with want.
func wantActions(t *testing.T, txn *state.Txn, now time.Time, want string) {
	t.Helper()
	expired, notes := findDue(txn.View, now)

	var actions []string
	for _, note := range notes {
		switch old := txn.Condition(note.Condition); {
		case note.Value == "":
			txn.DeleteCondition(old)
			actions = append(actions, "clear")
		case old == nil:
			txn.PutCondition(&state.Condition{Key: note.Condition, Value: note.Value})
			actions = append(actions, note.Detail["Policy"])
		}
	}
	for _, name := range expired {
		actions = append(actions, "delete "+name)
	}

	if got := strings.Join(actions, ", "); got != want {
		t.Errorf("%s: got %q, want %q", now.Format(time.DateOnly), got, want)
	}
}

// By "Assigning parameter policies" in the AWS Systems Manager User Guide, a change restarts the period
// of NoChangeNotification, and does not affect the expiration.
func TestLifeOfAParameter(t *testing.T) {
	txn := newState(t)
	putParameter(t, txn, parampolicy.Pending, january(1))
	wantActions(t, txn, january(5), "")
	wantActions(t, txn, january(6), "NoChangeNotification")
	wantActions(t, txn, january(7), "")

	putParameter(t, txn, parampolicy.Pending, january(8))
	wantActions(t, txn, january(12), "clear")
	wantActions(t, txn, january(13), "NoChangeNotification")
	wantActions(t, txn, january(17), "")
	wantActions(t, txn, january(18), "ExpirationNotification")
	wantActions(t, txn, january(20), "delete /token")
}

func TestOldPoliciesDoNothing(t *testing.T) {
	const storedByOldRelease = ""

	txn := newState(t)
	putParameter(t, txn, storedByOldRelease, january(1))
	wantActions(t, txn, january(31), "")
}

func TestPoliciesWaitAfterARestore(t *testing.T) {
	txn := newState(t)
	putParameter(t, txn, parampolicy.Pending, january(1))
	txn.PutCondition(&state.Condition{Key: state.AutomationCondition, Value: state.AutomationPaused, Since: january(30).UnixNano()})
	wantActions(t, txn, january(31), "")
}

// A restore without a pause may have lost an extension. The parameter is kept, with a warning, until
// an operator has stored it again or reviewed its date.
func TestExpirationFromBeforeARestore(t *testing.T) {
	for name, c := range map[string]struct {
		stored, restored, resumed int // days in January; the parameter expires on the 20th
		held                      bool
	}{
		"expired before the restore":       {stored: 1, restored: 25, held: true},
		"expires after the restore":        {stored: 1, restored: 10, held: true},
		"resumed after an earlier restore": {stored: 1, resumed: 5, restored: 10, held: true},
		"stored again":                     {stored: 11, restored: 10},
		"reviewed":                         {stored: 1, restored: 10, resumed: 11},
	} {
		t.Run(name, func(t *testing.T) {
			txn := newState(t)
			putParameter(t, txn, parampolicy.Pending, january(c.stored))
			txn.PutCondition(&state.Condition{Key: state.RestoreCondition, Value: "2", Since: january(c.restored).UnixNano()})
			if c.resumed != 0 {
				txn.PutCondition(&state.Condition{Key: state.AutomationCondition, Value: state.AutomationResumed, Since: january(c.resumed).UnixNano()})
			}

			deleted, _ := findDue(txn.View, january(31))
			held := findHeld(txn.View, january(31))

			if (len(held) == 1) != c.held || len(held)+len(deleted) != 1 {
				t.Errorf("deletes %q and warns about %q; want it held: %t", deleted, held, c.held)
			}
			if early := findHeld(txn.View, january(19)); len(early) > 0 {
				t.Errorf("warns about %q before it expires, want no warning", early)
			}
		})
	}
}
