package statewriter

import (
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// A client repeats a change whose response it lost. The change succeeds again although the leader
// would now reject its part. It must not reach the log: if the record of its nonce expired on the way
// there, Apply would take it for a new change, which nothing had checked.
func TestRetriedChangeIsAnsweredWithoutTheLog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newLeader(t)
		l.addOperator("pat", webTeam...)
		label := addLabel("pat", "web1", "role", "db")
		nonce := l.newNonce()
		testcheck.NoError(t, l.sendChange(l.signWithNonce(label, nonce)))

		l.mustSend(addLabel("ada", "web1", "role", "web"))
		l.mustSend(put("ada", fleet.GrantType, "/db", grantToDatabases))
		before := l.cfg.FSM.Applied()

		// The same nonce in a signature that outlasts the first one.
		time.Sleep(proofLife / 2)
		again := l.signWithNonce(label, nonce)
		testcheck.NoError(t, l.sendChange(again))
		if after := l.cfg.FSM.Applied(); after != before {
			t.Errorf("the retry grew the log from entry %d to %d, want no new entry", before, after)
		}

		// Once the first signature has expired, the second is a new request.
		time.Sleep(proofLife/2 + time.Second)
		testcheck.Error(t, l.sendChange(again), fleet.Denied, "role=db")
		if got := l.cfg.FSM.Store().Node(idOf("web1")).Labels["role"]; got != "web" {
			t.Errorf("web1 has the label role=%s, want role=web", got)
		}
	})
}
