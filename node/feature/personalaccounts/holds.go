package personalaccounts

// Processes such as tmux can outlive their session, although the account is then locked. They may
// run for as long as the session could have stayed open, so the host keeps asking the voters about it.
//
// Only a running agent can ask. It therefore kills such processes when it stops and when it starts.

import (
	"context"
	"maps"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

// maxUnconfirmed is how long leftover processes run while no voter confirms their access.
const maxUnconfirmed = 15 * time.Minute

// endedSession is a session that may have left processes behind.
type endedSession struct {
	id    fleet.CommandID
	grant *fleet.AccountGrant
	until time.Time // when its last confirmation runs out; only Run changes it
}

// askVoters returns the terms of a session, or an error once its operator has lost the access.
func (p *Part) askVoters(ctx context.Context, session fleet.CommandID) (*rpc.RecordResponse, error) {
	request := &rpc.RecordRequest{Command: session}
	return rpc.CallAnyVoterUntil(ctx, rpc.MethodRecord, p.host.RPC(), p.host.Voters(), voterHedgeDelay, request, isEndOfAccess)
}

func isEndOfAccess(err error) bool {
	return fleet.SessionRevoked.In(err) || fleet.SessionExpired.In(err) || fleet.SessionKilled.In(err)
}

// reviewEnded forgets the ended sessions that have no processes or no access left.
func (p *Part) reviewEnded(ctx context.Context) {
	p.mu.Lock()
	ended := slices.Collect(maps.Values(p.ended))
	p.mu.Unlock()

	for _, session := range ended {
		session.until = p.confirmedUntil(ctx, session)
		if !time.Now().Before(session.until) {
			p.mu.Lock()
			p.forgetLocked(session)
			p.mu.Unlock()
		}
	}
}

// confirmedUntil returns the time until which a session's leftover processes may run.
func (p *Part) confirmedUntil(ctx context.Context, session *endedSession) time.Time {
	now := time.Now()
	leftFleet := p.host.InFleet().Err() != nil
	if leftFleet || !p.db.hasProcesses(session.grant.Account) {
		return now
	}

	ctx, cancel := context.WithTimeout(ctx, reviewInterval)
	defer cancel()
	terms, err := p.terms(ctx, session.id)
	switch {
	case isEndOfAccess(err):
		return now
	case err != nil: // no voter answered
		return session.until
	case terms.Left > 0:
		return now.Add(min(terms.Left, maxUnconfirmed))
	}
	return now.Add(maxUnconfirmed)
}

// forgetLocked withdraws what an ended session allowed, unless a newer one has replaced it.
func (p *Part) forgetLocked(session *endedSession) {
	key := session.grant.Digest()
	if p.ended[key] == session {
		delete(p.ended, key)
		p.markStaleLocked(session.grant)
	}
}

// killUnauthorizedLocked kills an account's processes if no open or ended session covers them.
// Otherwise it kills those that have one of formerGroups which no such session gives.
func (p *Part) killUnauthorizedLocked(ctx context.Context, account fleet.PersonalAccount, formerGroups []string) error {
	grants := slices.Collect(maps.Values(p.sessions))
	for _, session := range p.ended {
		grants = append(grants, session.grant)
	}
	allowed, covered := groupsOf(account, grants)
	if !covered {
		return p.db.killAll(ctx, account)
	}

	isAllowed := func(group string) bool { return slices.Contains(allowed, group) }
	lost := slices.DeleteFunc(slices.Clone(formerGroups), isAllowed)
	if len(lost) == 0 {
		return nil
	}
	return p.db.killMembers(ctx, account, lost)
}
