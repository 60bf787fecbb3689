package recordings

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
)

func TestSessionsWithoutLogEntryAreNotedOnce(t *testing.T) {
	dir := t.TempDir()
	var k *Store
	var lines []string
	restart := func() {
		k = storeIn(dir)
		k.note = func(a fleet.Activity) {
			lines = append(lines, fmt.Sprintln(a.Kind, a.Action, a.Outcome, a.Operator, a.Target, a.Hosts[0].Name, a.Address, a.Detail["Emergency"]))
		}
	}
	report := func(r rpc.SessionReport, ending string) error {
		r.Summary.Ending, r.Summary.Began = ending, fleet.InstantOf(time.Now().UnixNano())
		return k.acceptFromHost(t.Context(), &r)
	}
	emergency := emergencyReport(rootKey)
	for _, ending := range []string{"", "", "closed", "closed", ""} {
		restart()
		check(report(emergency, ending))
		check(report(emergency, ending))
	}
	if report(emergencyReport(identity.KeyFromSeed([32]byte{8})), "closed") == nil {
		t.Error("another key authorized a session")
	}
	for n, ending := range []string{"closed", endingDenied} {
		putCommand(k, n, web1, "ana", "deploy")
		ordinary := rpc.SessionReport{Summary: fleet.SessionSummary{CommandId: sessionID(n), InstanceId: web1, Source: "192.0.2.8:5"}}
		for _, ending := range []string{"", ending, ending} {
			check(report(ordinary, ending))
		}
	}
	id := string(emergency.Summary.CommandId)
	want := []string{
		"session StartSession Success (root-key) " + id + " web1 192.0.2.7:5 true\n",
		"session EndSession Success (root-key) " + id + " web1 192.0.2.7:5 true\n",
		"denial StartSession Denied ana " + string(sessionID(1)) + " web1 192.0.2.8:5 \n",
	}
	if !slices.Equal(lines, want) {
		t.Errorf("got %q", lines)
	}
}
