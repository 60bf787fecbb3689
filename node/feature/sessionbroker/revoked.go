package sessionbroker

// While a session is open, its host keeps asking the voters whether the operator still has access.
//
// There is no separate RPC for that. Voters check the access whenever a host uploads a chunk of a
// recording (rpc.MethodRecord), so the host sends that request without a chunk. An error tells it
// that the access was revoked or has expired, and a response tells it how much time is left.
//
// A host that gets neither cannot know of a revocation, so it eventually hangs up. If there was one, it
// kills what remains once it reaches a voter again; see Revoked.

import (
	"context"
	"errors"
	"fmt"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/feature/recordings"
	"fleet/node/feature/session"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/sessionwire"
)

var _ runcmd.Revocable = plugin{}

// Revoked asks a voter whether a finished session was killed or its operator revoked.
func (p plugin) Revoked(ctx context.Context, session fleet.CommandID) (bool, error) {
	isVerdict := func(err error) bool { return endOfAccess(err) != nil || recordings.IsKilled(err) }
	req := &rpc.RecordRequest{Command: session}
	_, err := rpc.CallAnyVoterUntil(ctx, rpc.MethodRecord, p.host.RPC(), p.host.Voters(), voterHedgeDelay, req, isVerdict)
	switch {
	case isVerdict(err):
		return !recordings.IsExpired(err), nil // an ordinary expiry is not a revocation
	case fleet.KindOf(err) == fleet.NotFound: // the voters no longer have the command
		return false, nil
	}
	return false, err
}

// endOfAccess returns the cause with which a voter's error ends a session, or nil.
func endOfAccess(err error) error {
	switch {
	case recordings.IsRevoked(err):
		return session.KillCause(err)
	case recordings.IsExpired(err):
		return session.ExpiryCause(err)
	}
	return nil
}

// checkAccess calls end if access has ended. It returns nil unless a voter confirms the access.
func (p *Part) checkAccess(ctx context.Context, id fleet.CommandID, end context.CancelCauseFunc) *rpc.RecordResponse {
	terms, err := callVoter(ctx, p.host, rpc.MethodRecord, &rpc.RecordRequest{Command: id})
	if cause := endOfAccess(err); cause != nil {
		end(cause)
	}
	if err != nil {
		return nil
	}
	return terms
}

var errCutOff = errors.New("this host cannot confirm your access with the voters")

// watchAccess checks a session until it ends, and warns before the operator's access expires or has
// been unconfirmed for too long. It sends the current warning, or "", after each check. The session
// ignores repeated texts.
func (p *Part) watchAccess(ctx context.Context, id fleet.CommandID, warnings chan<- string, end context.CancelCauseFunc) {
	confirmed := time.Now()
	cutOff := time.AfterFunc(sessionwire.MaxUnconfirmed, func() { end(session.CutOffCause(errCutOff)) })
	defer cutOff.Stop()

	warning := ""
	wait := time.Second
	for sleep.For(ctx, wait) {
		terms := p.checkAccess(ctx, id, end)
		wait = revocationPoll

		var text string
		if terms == nil {
			if time.Since(confirmed) < sessionwire.MaxUnconfirmed-cutOffNotice {
				continue
			}
			text = errCutOff.Error() + "; unless that changes, this session is hung up in less than 10 minutes"
		} else {
			confirmed = time.Now()
			cutOff.Reset(sessionwire.MaxUnconfirmed)
			if terms.Left > 0 {
				// Check again just after the expiry, so that the session ends on time.
				wait = min(wait, terms.Left+100*time.Millisecond)
			}
			text = expiryWarning(terms)
		}

		lifted := warning != "" && text == ""
		warning = text
		if lifted {
			text = "your access was renewed; this session stays open"
		}
		select {
		case warnings <- text:
		case <-ctx.Done():
		}
	}
}

// expiryWarning returns the warning for the time that is left, or "" if none is due. The text has
// no exact time, so that the user sees only two warnings: at ten minutes and at one.
func expiryWarning(terms *rpc.RecordResponse) string {
	if terms.Left <= 0 || terms.Left > 10*time.Minute {
		return ""
	}

	within := "10 minutes"
	if terms.Left <= time.Minute {
		within = "a minute"
	}
	effect := "this session is then hung up; tmux and nohup jobs keep running"
	switch {
	case terms.Kill:
		effect = "this session is then killed, with everything that it started"
	case terms.Personal != nil: // a personal account's processes end with its access
		effect = "this session is then killed, with its tmux and nohup jobs"
	}
	remedy := ""
	if terms.Login {
		remedy = ". To keep it open, log in again on your machine, or choose Renew login in the web console"
	}
	return fmt.Sprintf("your access expires in less than %s; %s%s", within, effect, remedy)
}
