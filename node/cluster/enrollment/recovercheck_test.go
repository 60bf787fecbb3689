package enrollment

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
)

// A machine that restores a backup has no log, so it must not be told that it is part of a quorum.
func TestRestoreBesideRunningVoter(t *testing.T) {
	trust := &identity.Trust{Voters: []identity.TrustVoter{{Node: "1"}, {Node: "2"}, {Node: "3"}}}
	others := []RecoverableVoter{{Name: "ctl2", Answered: true}, {Name: "ctl3"}}

	var restore RestoreOptions
	testcheck.Error(t, restore.recovery().refuseSplit(trust, "1", others), fleet.Conflict, "still has reachable voters: ctl2")

	var recovery RecoverOptions
	testcheck.Error(t, recovery.refuseSplit(trust, "1", others), fleet.Conflict, "this host and ctl2 form a majority")
}
