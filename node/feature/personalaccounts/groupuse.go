package personalaccounts

// A group such as sudo belongs to the account, not to a session. Any process of the account can attach to
// a tmux that has it, and sudo-rs reads the group database. The voters see only what each session was
// given at its start, so this file reports the rest for the audit trail: the other sessions that overlap
// a hold with groups, and background jobs.

import (
	"context"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
)

const (
	maxUnsent   = 2000 // reports that wait for a voter; above that, the oldest are dropped
	sendTimeout = 3 * time.Second
)

// timedUse is a use of groups with the time at which it was queued for the voters.
type timedUse struct {
	Use rpc.GroupUse
	At  time.Time
}

// sameUse ignores the signers' keys, which change when a login is renewed.
func sameUse(a, b rpc.GroupUse) bool {
	sameSource := a.From.Signer.Name == b.From.Signer.Name && a.From.Grant.Digest() == b.From.Grant.Digest()
	return a.Session == b.Session && a.Jobs == b.Jobs && sameSource
}

// noteGroupUsesLocked queues a report for each use that has started or ended, or is due to be repeated.
func (p *Part) noteGroupUsesLocked() {
	var ongoing []timedUse
	for _, use := range p.currentUsesLocked() {
		isThis := func(other timedUse) bool { return sameUse(use, other.Use) }
		if slices.ContainsFunc(ongoing, isThis) {
			continue // several sessions can have the same access
		}

		i := slices.IndexFunc(p.state.Uses, isThis)
		if i >= 0 && time.Since(p.state.Uses[i].At) < fleet.GroupUseRepeat {
			ongoing = append(ongoing, timedUse{use, p.state.Uses[i].At})
			continue
		}
		ongoing = append(ongoing, timedUse{use, time.Now()})
		p.queueLocked(use)
	}

	for _, earlier := range p.state.Uses {
		if !slices.ContainsFunc(ongoing, func(other timedUse) bool { return sameUse(earlier.Use, other.Use) }) {
			earlier.Use.Ended = true
			p.queueLocked(earlier.Use)
		}
	}
	p.state.Uses = ongoing
}

// currentUsesLocked returns the sessions and jobs that can use groups which no open session's own audit line shows.
func (p *Part) currentUsesLocked() (uses []rpc.GroupUse) {
	for _, account := range p.accountsLocked() {
		live := p.liveHoldsLocked(account)
		if len(groupsOf(live)) == 0 {
			continue
		}
		uses = append(uses, usesBySessions(live)...)
		if running, err := p.db.processes(account, everything); err != nil || hasJobs(running) {
			uses = append(uses, usesByJobs(live)...)
		}
	}
	return uses
}

// usesBySessions pairs each open session with the holds that give groups which it lacks.
func usesBySessions(holds []*hold) (uses []rpc.GroupUse) {
	for _, user := range holds {
		for _, giver := range holds {
			if user.open && len(missingFrom(user.Grant.Groups, giver.Grant.Groups)) > 0 {
				uses = append(uses, rpc.GroupUse{Session: user.Session, Signer: user.Signer, From: giver.held()})
			}
		}
	}
	return uses
}

// usesByJobs returns a use for each hold with groups. The host cannot tell which session a job is from, so
// it names the oldest that has ended, and prefers one with the same access.
func usesByJobs(holds []*hold) (uses []rpc.GroupUse) {
	ended := slices.DeleteFunc(slices.Clone(holds), func(h *hold) bool { return h.open })
	if len(ended) == 0 {
		ended = holds // cron or sshd has started the jobs
	}

	for _, giver := range holds {
		if len(giver.Grant.Groups) == 0 {
			continue
		}
		user := ended[max(0, slices.IndexFunc(ended, giver.sameAccess))]
		uses = append(uses, rpc.GroupUse{Session: user.Session, Signer: user.Signer, Jobs: true, From: giver.held()})
	}
	return uses
}

func (p *Part) queueLocked(use rpc.GroupUse) {
	if len(p.state.Unsent) == maxUnsent {
		p.log().Warn("dropping a use of groups that no voter has audited", "session", p.state.Unsent[0].Use.Session)
		p.state.Unsent = p.state.Unsent[1:]
	}
	p.state.Unsent = append(p.state.Unsent, &timedUse{use, time.Now()})
}

// sendGroupUses sends the queued reports in order. After a failure, the next review tries again.
func (p *Part) sendGroupUses(ctx context.Context) {
	if len(p.nextBatch()) == 0 {
		return // most sessions have nothing to wait for
	}
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()

	p.sending.Lock()
	defer p.sending.Unlock()
	for batch := p.nextBatch(); len(batch) > 0; batch = p.nextBatch() {
		uses := make([]rpc.GroupUse, len(batch))
		for i, queued := range batch {
			uses[i] = queued.Use
			uses[i].Ago = time.Since(queued.At)
		}
		if err := p.voters.report(ctx, uses); err != nil {
			p.log().Debug("cannot report uses of groups yet", "err", err)
			return
		}

		p.mu.Lock()
		p.state.Unsent = slices.DeleteFunc(p.state.Unsent, func(queued *timedUse) bool { return slices.Contains(batch, queued) })
		p.saveLocked()
		p.mu.Unlock()
	}
}

func (p *Part) nextBatch() []*timedUse {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.state.Unsent[:min(len(p.state.Unsent), rpc.MaxGroupUses)])
}
