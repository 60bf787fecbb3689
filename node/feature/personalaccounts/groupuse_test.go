package personalaccounts

import (
	"testing"
	"time"
)

// An ordinary session is audited as able to use sudo, whether it begins before or after the approved one.
// Each is reported before the newer session can run anything.
func TestOverlappingSessionsAreAudited(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world, a agent) {
		w.open(a, "before", login())
		w.open(a, "approved", approvedSudo(time.Hour))
		w.open(a, "after", login())
		w.wantLines("at the start", &w.audited,
			"start: session before with [sudo] from approval",
			"start: session after with [sudo] from approval")
		w.change(func() { w.audited = nil })

		a.Release(t.Context(), "approved")
		a.Release(t.Context(), "after")
		w.wait(time.Minute)
		w.wantLines("while the approval lasts", &w.audited, "end: session after")

		w.wait(time.Hour)
		w.wantLines("after the approval", &w.audited, "end: session after", "end: session before")
	})
}

// Jobs are audited daily for as long as they can use a group, and a restart does not repeat the line.
func TestBackgroundJobsAreAudited(t *testing.T) {
	inWorld(t, func(_ *testing.T, w *world, a agent) {
		w.leaveJob(a, "dpkg", approvedSudo(30*time.Hour))
		w.wait(time.Minute)
		a.stop()
		w.startAgent()

		w.wait(31 * time.Hour)

		const job = "jobs of dpkg with [sudo] from approval"
		w.wantLines("trail", &w.audited, "start: "+job, "start: "+job, "end: "+job)
	})
}

// What the guard kills is reported by the next agent.
func TestUsesWaitForAVoter(t *testing.T) {
	inWorld(t, func(_ *testing.T, w *world, a agent) {
		w.leaveJob(a, "dpkg", approvedSudo(5*time.Minute))
		a.stop()
		w.guardFor(6 * time.Minute)
		w.wantLines("without an agent", &w.audited)

		w.startAgent()

		w.wantLines("with the next agent", &w.audited, "start: jobs of dpkg", "end: jobs of dpkg")
	})
}

// Sessions that have the same groups, and jobs without any, add nothing to their own first lines.
func TestOrdinaryUseIsNotAuditedAgain(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world, a agent) {
		admin := &access{name: "login", groups: []string{"sudo"}}
		w.open(a, "first", admin)
		w.open(a, "second", admin)
		a.Release(t.Context(), "first")
		a.Release(t.Context(), "second")
		w.leaveJob(a, "make", login())

		w.wait(time.Minute)

		w.wantLines("trail", &w.audited)
	})
}

// An ordinary job can use sudo while an approved session is open.
func TestOrdinaryJobsShareSudo(t *testing.T) {
	inWorld(t, func(_ *testing.T, w *world, a agent) {
		w.leaveJob(a, "make", login())

		w.open(a, "approved", approvedSudo(time.Hour))

		w.wantLines("trail", &w.audited, "start: jobs of make with [sudo] from approval")
	})
}
