package runcmd

// A cancellation can arrive before the command itself. The host then refuses the command in advance.
// It writes a tombstone to its journal: an entry that has a result but no command, so that a late
// delivery does not run. The voter that sent the cancellation gets one of three answers:
//
//   - Done, with a signed result, if the tombstone was written.
//   - Refused, with a signed result, if the host would refuse the command even without a tombstone.
//   - NotReady, if the host cannot decide yet. The voter then retries.

import (
	"fmt"
	"time"

	"fleet/node/command/journal"
	"fleet/node/fleet"
	"fleet/node/trust/ticket"
)

// maxTombstones limits the journal entries for commands canceled before delivery. The limit is
// per signing voter, so that cancels forged with one stolen key cannot crowd out the other
// voters'. There are at most five voters.
const maxTombstones = 2000

// cancelUndelivered records a tombstone for a command that was canceled before delivery, and
// signs a result stating that it did not and will not run. The result is returned but not
// queued for reporting: the canceling voter retries until it has it, and results for commands
// forged with a stolen voter key must not crowd out real ones.
func (r *Runner) cancelUndelivered(s *ticket.SignedCancel, c Cancellation) (Answer, error) {
	voter := r.signerOf(s)
	now, timeKnown := r.cfg.Clock.FleetTime()
	admitErr := r.cfg.Journal.Admits(s.Created, s.Expires)
	decision := judgeCancel(s, now, timeKnown, admitErr, r.cfg.Journal.Tombstones(voter))
	commandRefused := decision.state == Refused
	if !commandRefused {
		return Answer{State: decision.state, Reason: truncateText(decision.reason, maxReason)}, nil
	}

	k := journal.Key{Command: s.Command, Attempt: s.Attempt}
	at := r.cfg.Now()
	const neverStarted = 0
	result := r.sign(k, c.Index, decision.outcome(), nil, neverStarted, at)
	r.cfg.Logger.Info("command cancelled before delivery", "command", k.Command, "state", decision.result.Details())
	if decision.forget { // a late delivery is refused even without a tombstone
		return Answer{State: Refused, Result: result, Reason: truncateText(decision.reason, maxReason)}, nil
	}

	accepted := journal.Accepted{Index: c.Index, Created: s.Created, Expires: s.Expires, At: at.UnixNano(), By: voter}
	if err := r.cfg.Journal.Refuse(k, accepted, journal.Finished{Result: result, At: at.UnixNano()}); err != nil {
		return r.journalFailureAnswer(err)
	}
	return Answer{State: Done, Result: result}, nil
}

// signerOf returns the voter that signed an already verified Cancel.
func (r *Runner) signerOf(s *ticket.SignedCancel) fleet.NodeID {
	voter, _ := r.cfg.Trust().Voter(s.Signature.Key())
	return voter.Node
}

// judgeCancel decides whether a cancellation makes the host refuse a command that it has not received.
// now is fleet time, which is valid only if timeKnown is set. admitErr is the result of Journal.Admits, and
// tombstones is the number that the signing voter already has.
func judgeCancel(s *ticket.SignedCancel, now time.Time, timeKnown bool, admitErr error, tombstones int) ruling {
	if decision, settled := judgeAdmission(timeKnown, admitErr); settled {
		return decision
	}

	switch {
	case now.Before(time.Unix(0, s.Created).Add(-Skew)):
		reason := fmt.Sprintf("the command's creation time %s is in the future (now %s)", stamp(s.Created), stamp(now.UnixNano()))
		return ruling{state: NotReady, reason: reason}
	case now.UnixNano() > s.Expires:
		// The command has expired and would be refused anyway, so no tombstone is needed.
		return ruling{state: Refused, result: fleet.Cancelled, reason: "cancelled before delivery", forget: true}
	case tombstones >= maxTombstones:
		reason := fmt.Sprintf("this host has reached its limit of %d undelivered commands cancelled by this voter", tombstones)
		return ruling{state: NotReady, reason: reason}
	}
	return ruling{state: Refused, result: fleet.Cancelled, reason: "cancelled before delivery"}
}
