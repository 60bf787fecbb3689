package review

import (
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

// auditSession adds the line with which the voters record the start or end of a session on the host web.
func (w *world) auditSession(action, who string) {
	w.Append(0, w.json(fleet.AuditRecord{
		Time: time.Unix(0, w.stamp()).UTC().Format(fleet.AuditTimeLayout),
		Activity: fleet.Activity{
			Action:   action,
			Operator: fleet.OperatorName(who),
			Target:   "6d5f1bb4-0000-4000-8000-000000000001",
			Hosts:    []fleet.AuditHost{{ID: nodeID("web"), Name: "web"}},
		},
	}))
}

// Someone has a session open when their access ends. If the host is cut off from the voters, the session
// continues, so a review of the time after that must not say that they could not reach the host.
func TestSessionThatOutlastsItsAccess(t *testing.T) {
	for _, test := range []struct {
		name      string
		who       string
		endsAfter time.Duration // the end of the access; 0 if the host never reports it
		wantGap   bool
	}{
		{"an operator's ends at once", "kim", 20 * time.Second, false},
		{"a login's ends at once", "lee@corp", 20 * time.Second, false},
		{"the host reconnects later", "kim", 20 * time.Minute, true},
		{"the host stays away", "kim", 0, true},
		{"a login's continues", "lee@corp", 20 * time.Minute, true},
		{"its operator stays", "ada", 0, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			w := newTeamWorld(t)
			w.addOperator("kim", "web-shell")
			w.login("lee", "team", 8*3600)
			beforeSession := w.wait(time.Minute)
			w.auditSession(fleet.ActionStartSession, test.who)
			w.wait(time.Hour)
			w.removeOperator("kim")
			w.revoke("lee@corp")
			soonAfter := w.now.Add(10 * time.Minute)
			if test.endsAfter > 0 {
				w.wait(test.endsAfter)
				w.auditSession(fleet.ActionEndSession, test.who)
			}
			w.wait(time.Hour)

			for _, since := range []time.Time{beforeSession, soonAfter} {
				_, result, err := w.reviewPast(pastQuery{since: since, until: soonAfter.Add(time.Millisecond), hosts: []string{"web"}})

				testcheck.NoError(t, err)
				gotGap := len(result.Gaps) == 1 && strings.Contains(result.Gaps[0].Message, "session 6d5f1bb4 of "+test.who)
				if gotGap != test.wantGap || len(result.Gaps) > 1 {
					t.Errorf("since %s: got the gaps %v, want one about the session: %v", since, result.Gaps, test.wantGap)
				}
			}
		})
	}
}
