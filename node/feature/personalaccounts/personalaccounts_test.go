package personalaccounts

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/protocol/sessionwire"
)

// inWorld runs a test with fake time, a new host and its first agent.
func inWorld(t *testing.T, test func(t *testing.T, w *world, a agent)) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		test(t, w, w.startAgent())
	})
}

// A single voter describes the grant, so it must not be able to add groups to the signed one.
func TestGrantMustMatchTheTicket(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world, a agent) {
		w.access["forged"] = approvedSudo(time.Hour)
		signed := fleet.AccountGrant{Account: kim}

		if _, _, err := a.acquire(t.Context(), "forged", signed.Digest()); err == nil {
			t.Error("accepted groups that the ticket does not have")
		}
		w.want("after the refusal", "locked")
	})
}

// Without background jobs, an account is locked as soon as its last session ends.
func TestAccountFollowsItsSessions(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world, a agent) {
		w.open(a, "plain", &access{name: "login", groups: []string{"adm"}})
		w.open(a, "elevated", approvedSudo(time.Hour))
		w.want("with both sessions", "[adm sudo]")

		a.Release(t.Context(), "elevated")
		a.Release(t.Context(), "plain")
		w.want("after both", "locked")

		w.wait(time.Minute)
		if w.saved != nil {
			t.Errorf("an unused account left the saved state %s, want none", w.saved)
		}
	})
}

// A job keeps approved sudo after its session has ended, until the approval does. Its owner is warned
// twice, and learns the reason on the terminal and in their next session.
func TestJobLastsAsLongAsItsAccess(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world, a agent) {
		w.leaveJob(a, "dpkg", approvedSudo(time.Hour))

		w.wait(time.Hour - time.Second)
		w.want("just before the expiry", "[sudo]", "dpkg")
		w.wait(2 * time.Second)
		w.want("just after it", "locked")

		w.wantLines("terminal", &w.told,
			"in less than 10 minutes, your processes on this host will be killed (dpkg), because your access expires",
			"in less than a minute",
			"killing your processes on this host (dpkg): approval expired")
		_, notices := w.open(a, "next", login())
		w.wantLines("next session", &notices, "were killed (dpkg): approval expired")
		_, notices = w.open(a, "another", login())
		w.wantLines("the session after that", &notices)
	})
}

// When sudo ends, ordinary work continues. Its sessions never got the group, so nothing has to kill them.
func TestOrdinaryWorkOutlastsSudo(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world, a agent) {
		w.leaveJob(a, "dpkg", approvedSudo(time.Hour))
		w.leaveJob(a, "make", login())
		if without, _ := w.open(a, "shell", login()); !slices.Equal(without, []string{"sudo"}) {
			t.Errorf("an ordinary session was started without the groups %q, want sudo", without)
		}

		w.wait(time.Hour + time.Second)

		w.want("after the approval", "[]", "make")
		w.wantLines("terminal", &w.told, "depend on the group sudo will be killed (dpkg)", "a minute", "(dpkg): approval expired")
	})
}

// Someone starts a job from their laptop, looks at it from the console, and logs out there.
func TestJobOutlastsAnotherLogin(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world, a agent) {
		w.leaveJob(a, "make", login())
		console := &access{name: "console"}
		w.open(a, "look", console)
		a.Release(t.Context(), "look")

		w.change(func() { console.revoked = true })
		w.wait(time.Minute)

		w.want("after the other login", "[]", "make")
		w.wantLines("terminal", &w.told)
	})
}

func TestManySessionsLeaveOneHold(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world, a agent) {
		w.leaveJob(a, "make", login())
		for i := range 100 {
			session := fleet.CommandID(fmt.Sprint(i))
			w.open(a, session, login())
			a.Release(t.Context(), session)
		}

		if questions := a.questions(); len(questions) != 1 {
			t.Errorf("the host asks the voters %d questions in each review, want 1", len(questions))
		}
	})
}

// Jobs run for 15 minutes without a voter, and their owner is warned in time.
func TestJobsDuringAnOutage(t *testing.T) {
	inWorld(t, func(_ *testing.T, w *world, a agent) {
		w.leaveJob(a, "make", login())
		w.change(func() { w.votersDown = true })

		w.wait(14 * time.Minute)
		w.want("after 14 minutes", "[]", "make")
		w.wait(2 * time.Minute)
		w.want("after 16 minutes", "locked")
		w.wantLines("terminal", &w.told, "cannot confirm your access", "a minute", reasonUnconfirmed)
	})
}

// A restart takes a minute, in which the session that was open is hung up.
func TestJobsSurviveARestart(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world, a agent) {
		approval := approvedSudo(time.Hour)
		w.open(a, "shell", approval)
		w.change(func() { w.jobs["dpkg"] = approval.groups })

		a.stop()
		a.Release(t.Context(), "shell")
		w.guardFor(time.Minute)
		w.want("while no agent runs", "[sudo]", "dpkg")

		w.startAgent()
		w.wait(30 * time.Minute)
		w.want("with the next agent", "[sudo]", "dpkg")
	})
}

// However the agent goes away, access does not last longer than it would have without voters.
func TestAccessEndsWhileTheAgentIsDown(t *testing.T) {
	for name, whileDown := range map[string]func(w *world, approval *access){
		"it is revoked, and the agent returns": func(w *world, approval *access) {
			approval.revoked = true
			w.startAgent()
		},
		"the agent does not return": func(w *world, _ *access) {
			w.guardFor(sessionwire.MaxUnconfirmed + time.Minute)
		},
		"the guard is stopped too": func(w *world, _ *access) {
			newPart(w, noVoters{}, w, discardLog).reviewUnattended(w.t.Context(), true)
		},
		"the saved state is damaged": func(w *world, _ *access) {
			w.saved = w.saved[:len(w.saved)/2]
			w.startAgent()
		},
		"the agent keeps restarting without reaching a voter": func(w *world, _ *access) {
			w.votersDown = true
			for range 16 {
				next := w.startAgent()
				w.wait(time.Minute)
				next.stop()
			}
		},
	} {
		inWorld(t, func(_ *testing.T, w *world, a agent) {
			approval := approvedSudo(8 * time.Hour)
			w.leaveJob(a, "dpkg", approval)
			a.stop()

			whileDown(w, approval)

			w.want(name, "locked")
		})
	}
}

// A stopping agent ends the holds itself if it has no guard, or if the host has left the fleet.
func TestStopWithoutASuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		unguarded := w.run(newPart(w, w, w, discardLog))
		w.leaveJob(unguarded, "make", login())
		unguarded.stop()
		w.want("without a guard", "locked")

		guarded := w.startAgent()
		w.leaveJob(guarded, "make", login())
		w.change(func() { w.left = true })
		guarded.stop()
		w.want("after leaving", "locked")

		w.wantLines("terminal", &w.told, reasonUnguarded, reasonLeft)
	})
}

func TestFailedLockIsReportedAndRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.account = "[sudo]"
		w.lockFailures = 3

		a := w.startAgent()
		if warnings := a.Warnings(); len(warnings) != 1 {
			t.Errorf("got the warnings %v, want one about the open account", warnings)
		}

		w.wait(3 * reviewInterval)
		w.want("after the retries", "locked")
		if warnings := a.Warnings(); warnings != nil {
			t.Errorf("got the warnings %v after the lock, want none", warnings)
		}
	})
}
