package recordings

// The Raft log shows that a session was opened, but not the commands that its client asks the host to
// run, as "fleet exec" and "ssh HOST COMMAND" do. The host sends those with its reports of the session,
// after they have started, and the voter that receives one adds them to the audit trail.

import (
	"strconv"
	"strings"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/quota"
	"fleet/node/peer/rpc"
)

// commandRate keeps a stolen host from flooding the trail. Each token is for one line. An honest host sends
// a throttled report again.
var commandRate = quota.Rate{PerSecond: 10, Burst: 2 * rpc.MaxSessionCommands}

// commandProgress keeps a repeated report from repeating its lines. One that goes to another voter still does.
type commandProgress struct {
	sync.Mutex
	audited map[fleet.CommandID]int // the number of each recent session's last audited command
}

// allAudited is the progress of a session whose omitted commands have been counted.
const allAudited = rpc.MaxSessionCommands + 1

// auditCommands audits the new commands of an authorized report.
func (k *Store) auditCommands(req *rpc.SessionReport) error {
	s := &req.Summary
	p := &k.commandProgress
	p.Lock()
	defer p.Unlock()

	audited := p.audited[s.CommandId]
	var lines []fleet.Activity
	for _, c := range req.Commands {
		if c.Number > audited {
			lines = append(lines, k.commandActivity(s, c))
			audited = c.Number
		}
	}
	if req.OmittedCommands > 0 && s.Ending != "" && audited != allAudited {
		a := k.sessionCommandActivity(s)
		a.Detail[fleet.DetailOmitted] = strconv.Itoa(req.OmittedCommands)
		lines = append(lines, a)
		audited = allAudited
	}
	if len(lines) == 0 {
		return nil
	}

	// A report is accepted or throttled as a whole, because the host may try another voter next.
	if wait := k.commands.TakeN(s.InstanceId, len(lines), time.Now()); wait > 0 {
		return fleet.Errorf(fleet.Throttled, "too many reports about commands in sessions")
	}
	for _, a := range lines {
		k.note(a)
	}

	if p.audited == nil || len(p.audited) >= maxRecent {
		p.audited = map[fleet.CommandID]int{}
	}
	p.audited[s.CommandId] = audited
	return nil
}

// commandActivity returns the audit line for one command.
func (k *Store) commandActivity(s *fleet.SessionSummary, c rpc.SessionCommand) fleet.Activity {
	a := k.sessionCommandActivity(s)
	a.Detail[fleet.DetailCommandLine] = c.Line
	a.Detail["Number"] = strconv.Itoa(c.Number)

	const lateReport = 5 * time.Second
	if started := time.Unix(0, s.Began.Nanos()).Add(c.After); k.host.Now().Sub(started) > lateReport {
		a.Detail["Happened"] = started.UTC().Format(fleet.AuditTimeLayout)
	}
	return a
}

// sessionCommandActivity returns a line that the same filters find as the first line of its session.
func (k *Store) sessionCommandActivity(s *fleet.SessionSummary) fleet.Activity {
	a := k.activity(s, fleet.AuditSession, fleet.ActionSessionCommand, fleet.OutcomeSuccess)
	s.Approval.AddTo(&a)
	if c := k.host.Store().Command(s.CommandId); c != nil && c.Personal != nil {
		a.SetDetail("Groups", strings.Join(c.Personal.Groups, ","))
	}
	return a
}
