package personalaccounts

// Processes such as tmux can outlive their session. They may run for as long as the session could have
// stayed open, so the host keeps its hold, and keeps asking the voters about it.

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet/node/fleet"
	"fleet/node/lib/shorten"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/sessionwire"
)

const (
	maxParallelQuestions = 8
	maxReason            = 300 // bytes
)

// Why a hold ends, unless a voter gives the reason.
const (
	reasonExpired     = "your access expired"
	reasonUnconfirmed = "this host could not confirm your access for 15 minutes"
	reasonLeft        = "this host left the fleet"
	reasonUnguarded   = "the agent stopped, and nothing else can check your access"
	reasonUnknown     = "the agent has no record of your access"
	reasonUnused      = "your last session had ended"
	reasonFailed      = "your session could not start"
)

// A hold is what one session gives an account. Its exported fields are saved.
type hold struct {
	Session fleet.CommandID
	Grant   fleet.AccountGrant
	Signer  rpc.Signer // zero if a release before 0.6.0 saved the hold

	Confirmed time.Time     // when a voter last confirmed the access, or the session was last open
	Expires   time.Time     // zero if the access does not expire
	Login     bool          // logging in again renews the access
	Warned    time.Duration // the notice period of the owner's latest warning, or 0

	// Over is why the access has ended. The hold stays until what it gave has been taken away.
	Over string

	open bool // the session is open; none outlives the agent
}

// live reports whether a hold still covers its account. An open session checks its own access.
func (h *hold) live() bool { return h.open || h.Over == "" }

// sameAccess reports whether two holds give the same, and end together.
func (h *hold) sameAccess(other *hold) bool {
	return h.Signer == other.Signer && h.Grant.Digest() == other.Grant.Digest()
}

func (h *hold) held() rpc.HeldAccess { return rpc.HeldAccess{Signer: h.Signer, Grant: h.Grant} }

// confirm records a voter's answer that the access continues.
func (h *hold) confirm(terms *rpc.RecordResponse) {
	h.Confirmed = time.Now()
	h.Login = terms.Login
	h.Expires = time.Time{}
	if terms.Left > 0 {
		h.Expires = h.Confirmed.Add(terms.Left)
	}
	if terms.Signer != nil {
		h.Signer = *terms.Signer
	}
}

// deadline returns when and why a hold ends, unless a voter confirms it first.
func (h *hold) deadline() (at time.Time, reason string) {
	unconfirmed := h.Confirmed.Add(sessionwire.MaxUnconfirmed)
	if !h.Expires.IsZero() && h.Expires.Before(unconfirmed) {
		return h.Expires, reasonExpired
	}
	return unconfirmed, reasonUnconfirmed
}

// liveHoldsLocked returns the holds that cover an account.
func (p *Part) liveHoldsLocked(account fleet.PersonalAccount) (live []*hold) {
	for _, h := range p.state.Holds {
		if h.Grant.Account == account && h.live() {
			live = append(live, h)
		}
	}
	return live
}

func (p *Part) dropHoldsLocked(drop func(*hold) bool) {
	p.state.Holds = slices.DeleteFunc(p.state.Holds, drop)
}

// closeHoldLocked records that a session has ended. Of several closed holds with the same access, one
// is enough, so that a loop of sessions does not pile them up.
func (p *Part) closeHoldLocked(session fleet.CommandID) {
	i := slices.IndexFunc(p.state.Holds, func(h *hold) bool { return h.Session == session })
	if i < 0 {
		return // Acquire failed before it added the hold
	}
	closed := p.state.Holds[i]
	closed.open = false
	closed.Confirmed = time.Now()
	if closed.Over != "" {
		return
	}

	isTwin := func(h *hold) bool { return h != closed && !h.open && h.live() && h.sameAccess(closed) }
	if slices.ContainsFunc(p.state.Holds, isTwin) {
		// The earlier one stays, because "fleet session kill" of this session must spare its jobs.
		p.dropHoldsLocked(func(h *hold) bool { return h == closed })
	}
}

func (p *Part) endAllLocked(reason string) {
	for _, h := range p.state.Holds {
		if h.Over == "" {
			h.Over = reason
		}
	}
}

// confirmHolds asks the voters about each hold, and marks those whose access has ended.
func (p *Part) confirmHolds(ctx context.Context) {
	asking, cancel := context.WithTimeout(ctx, reviewInterval)
	defer cancel()

	var questions errgroup.Group
	questions.SetLimit(maxParallelQuestions)
	for h, request := range p.questions() {
		questions.Go(func() error {
			terms, err := p.voters.terms(asking, request)
			if ctx.Err() == nil { // a stopping agent has learned nothing
				p.recordAnswer(h, terms, err)
			}
			return nil
		})
	}
	_ = questions.Wait() // each returns nil
}

// questions returns the request for each live hold.
func (p *Part) questions() map[*hold]*rpc.RecordRequest {
	p.mu.Lock()
	defer p.mu.Unlock()

	requests := map[*hold]*rpc.RecordRequest{}
	for _, h := range p.state.Holds {
		if !h.live() {
			continue
		}
		requests[h] = &rpc.RecordRequest{Command: h.Session}
		if h.Signer != (rpc.Signer{}) {
			requests[h].Held = new(h.held())
		}
	}
	return requests
}

func (p *Part) recordAnswer(h *hold, terms *rpc.RecordResponse, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !h.live() {
		return // it ended while the voters were asked
	}

	switch {
	case p.voters.hasLeft():
		h.Over = reasonLeft
	case isEndOfAccess(err):
		h.Over = shorten.Printable(err.Error(), maxReason)
	case err == nil:
		h.confirm(terms)
		h.Over = "" // an open session can be renewed at the last moment
	case h.open: // it continues while no voter answers
		h.Confirmed = time.Now()
	default:
		if at, reason := h.deadline(); !time.Now().Before(at) {
			h.Over = reason
		}
	}
}

func isEndOfAccess(err error) bool {
	return fleet.SessionRevoked.In(err) || fleet.SessionExpired.In(err) || fleet.SessionKilled.In(err)
}

// untilNextReview returns the usual interval, or less if a hold ends sooner.
func (p *Part) untilNextReview() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()

	const margin = 100 * time.Millisecond // so that the voters also see the access as expired
	wait := reviewInterval
	for _, h := range p.state.Holds {
		if at, _ := h.deadline(); time.Until(at) > 0 {
			wait = min(wait, time.Until(at)+margin)
		}
	}
	return wait
}
