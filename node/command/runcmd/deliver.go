package runcmd

// This file accepts or refuses the commands that reach this host. Each comes with a ticket, in which
// the voters have signed its document, parameters, targets and validity period. The answer is one
// of:
//
//   - Accepted: the command is in the journal on disk, and is queued to run.
//   - Staged: it is in the journal too, but waits until a voter releases it.
//   - NotReady: the sender should try again later.
//   - Refused: the command will not run here.
//
// A repeated delivery gets the command's current state, so that nothing runs twice.

import (
	"context"
	"fmt"
	"slices"
	"time"

	"fleet/node/command/journal"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/trust/ticket"
)

// Delivery is a command as it reaches the host.
type Delivery struct {
	Ticket       []byte     // ticket.Signed
	Index        uint32     // this host's index among the targets
	Path         [][32]byte // Merkle proof that this host is the target at Index
	Document     []byte
	DocumentName string
	Parameters   []byte // canonical msgpack of map[string][]string

	Operator fleet.OperatorName // who sent the command; unauthenticated, and may be empty
}

// Answer is a host's response about a command.
type Answer struct {
	State  State
	Result []byte // signed; set for Done, and for Refused if the ticket was valid
	Detail []byte // accompanies Result; nil once acknowledged and evicted from the blob store
	Reason string // human-readable, at most 256 bytes
}

// Deliver accepts a command. It returns once the command is journaled or refused, without
// waiting for it to run. An error means that the journal failed.
func (r *Runner) Deliver(_ context.Context, d Delivery) (Answer, error) {
	signed, err := ticket.ParseSigned(d.Ticket)
	if err != nil {
		return refusal(err.Error()), nil
	}
	t, err := ticket.Parse(signed.Ticket)
	if err != nil {
		return refusal(err.Error()), nil
	}

	// A redelivery starts nothing, so it needs no verification.
	if a, ok := r.Query(t.Command, t.Attempt); ok {
		return a, nil
	}
	if err := r.verifyDelivery(signed, d); err != nil {
		r.cfg.Logger.Warn("delivery refused", "command", t.Command, "err", err)
		return refusal(err.Error()), nil
	}

	// Prepare before locking: a user lookup in a directory service can take seconds and must not
	// block other deliveries or cancels. prepareErr matters only if the ticket is valid now, so
	// decideRunnable handles it below.
	j, prepareErr := r.prepare(d.Document, d.Parameters, t)

	r.deliveries.Lock()
	defer r.deliveries.Unlock()
	if a, ok := r.Query(t.Command, t.Attempt); ok { // delivered concurrently, or canceled in the meantime
		return a, nil
	}

	now, timeKnown := r.cfg.Clock.FleetTime()
	admission := r.cfg.Journal.Admits(t.Created, t.Expires)
	rule := decideDelivery(t, now, timeKnown, admission)
	if rule.state == Accepted {
		rule = r.decideRunnable(t, j, d, prepareErr)
	}

	switch rule.state {
	case Accepted:
		return r.accept(t, d, r.isAttended(j))
	case Refused:
		return r.refuse(t, d, rule)
	default:
		return Answer{State: rule.state, Reason: truncateText(rule.reason, maxReason)}, nil
	}
}

// refusal returns an unsigned refusal.
func refusal(reason string) Answer {
	return Answer{State: Refused, Reason: truncateText(reason, maxReason)}
}

// verifyDelivery checks that the voters signed exactly this command for this host.
func (r *Runner) verifyDelivery(signed *ticket.Signed, d Delivery) error {
	t, err := r.Tickets.Verify(signed, r.cfg.Trust())
	if err != nil {
		return err
	}

	switch {
	case t.Fleet != r.cfg.Fleet:
		return fleet.Errorf(fleet.Denied, "the ticket belongs to another fleet")
	case !ticket.VerifyPath(t.Root, t.Targets, d.Index, r.cfg.Self, d.Path):
		return fleet.Errorf(fleet.Denied, "the ticket does not target this host")
	case fleet.Sum(d.Document) != t.Document:
		return fleet.Errorf(fleet.Denied, "the document does not match the ticket")
	case fleet.Sum(d.Parameters) != t.Parameters:
		return fleet.Errorf(fleet.Denied, "the parameters do not match the ticket")
	case len(d.Document)+len(d.Parameters)+len(d.Ticket) > maxDelivery:
		return fleet.Errorf(fleet.TooLarge, "the command has more than %d bytes", maxDelivery)
	}
	return nil
}

// decideRunnable decides whether this host can run a verified command. prepareErr is the error from prepare.
func (r *Runner) decideRunnable(t *ticket.Ticket, j *job, d Delivery, prepareErr error) ruling {
	if !understandsNested(t) {
		const reason = "the command requires a newer version of fleet: upgrade this host"
		return ruling{state: Refused, result: fleet.Undeliverable, reason: reason, code: fleet.HostTooOld}
	}
	if fleet.KindOf(prepareErr) == fleet.Unavailable { // the user directory service is unreachable
		return ruling{state: NotReady, reason: prepareErr.Error()}
	}
	if prepareErr != nil {
		return ruling{state: Refused, result: fleet.Undeliverable, reason: prepareErr.Error(), code: refusalCode(prepareErr)}
	}

	// Its client would wait in vain, because the connection ends with this agent.
	if r.onlyAttended(j) && r.blocksAttended() {
		const reason = "this host is about to restart its agent or reboot: try again in a few minutes"
		return ruling{state: Refused, result: fleet.Undeliverable, reason: reason}
	}

	if r.isAttended(j) {
		if err := r.checkSessionLimit(d.Operator); err != nil {
			return ruling{state: Refused, result: fleet.Undeliverable, reason: err.Error()}
		}
	}

	if err := r.checkSpace(j, d); err != nil {
		// Refuse now instead of letting the command time out. There is no space to journal the refusal.
		return ruling{state: Refused, result: fleet.Undeliverable, reason: err.Error(), forget: true}
	}
	return r.decideCapacity(t, d.Operator)
}

// isAttended reports whether a job serves a connected client in all its steps, as a shell session does.
func (r *Runner) isAttended(j *job) bool {
	isUnattended := func(s document.Step) bool { return !r.isAttendedStep(&s) }
	return !slices.ContainsFunc(j.steps, isUnattended)
}

// decideCapacity accepts a command unless too many commands or results are already waiting.
func (r *Runner) decideCapacity(t *ticket.Ticket, operator fleet.OperatorName) ruling {
	r.mu.Lock()
	defer r.mu.Unlock()
	waiting := len(r.queue)
	if t.Staged() {
		waiting = len(r.staged)
	}

	// A full queue still admits one command of each operator, so that no operator can lock out the others.
	if waiting >= r.cfg.MaxQueue && (operator == "" || r.hasCommandFromLocked(operator)) {
		return ruling{state: NotReady, reason: fmt.Sprintf("the queue on this host is full (%d commands)", waiting)}
	}
	if r.unreported >= maxUnreported {
		reason := fmt.Sprintf("this host has %d results that the voters have not acknowledged", r.unreported)
		return ruling{state: NotReady, reason: reason}
	}
	return ruling{state: Accepted}
}

func acceptedOf(t *ticket.Ticket, d Delivery, now time.Time) journal.Accepted {
	return journal.Accepted{
		Ticket:       d.Ticket,
		Index:        d.Index,
		DocumentName: truncateText(d.DocumentName, maxDocumentName),
		Document:     d.Document,
		Parameters:   d.Parameters,
		Created:      t.Created,
		Expires:      t.Expires,
		At:           now.UnixNano(),
	}
}

func keyOf(t *ticket.Ticket) journal.Key { return journal.Key{Command: t.Command, Attempt: t.Attempt} }

// accept journals a command, and then stages or queues it.
func (r *Runner) accept(t *ticket.Ticket, d Delivery, attended bool) (Answer, error) {
	if err := r.cfg.Journal.Accept(keyOf(t), acceptedOf(t, d, r.cfg.Now())); err != nil {
		return r.journalFailureAnswer(err)
	}
	r.cfg.Logger.Info("command accepted", "command", t.Command, "document", d.DocumentName, "staged", t.Staged())

	claim := r.claimOf(t.Command, d.Document, d.Parameters)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.open++
	r.known[keyOf(t)] = queued{operator: d.Operator, deadline: t.NotAfter, attended: attended, claim: claim}
	if t.Staged() {
		r.staged[keyOf(t)] = t.NotAfter
		signal(r.wakeExpiry)
		return Answer{State: Staged}, nil
	}

	r.queue = append(r.queue, keyOf(t))
	answer := Answer{State: Accepted}
	if r.nextLocked() < 0 { // nothing can start now, so the command may miss its deadline
		answer.Reason = truncateText(r.describeSlotsLocked(), maxReason)
		signal(r.wakeExpiry)
	}
	signal(r.wake)
	return answer, nil
}

// refuse signs a result stating that the command will not run here. Unless rule.forget is set,
// it journals the refusal, so that a redelivery cannot run the command.
func (r *Runner) refuse(t *ticket.Ticket, d Delivery, rule ruling) (Answer, error) {
	now := r.cfg.Now()
	const neverStarted = 0
	result := r.sign(keyOf(t), d.Index, rule.outcome(), nil, neverStarted, now)
	a := Answer{State: Refused, Result: result, Reason: truncateText(rule.reason, maxReason)}
	r.cfg.Logger.Warn("command refused", "command", t.Command, "document", d.DocumentName, "state", rule.result.Details(),
		"reason", a.Reason)
	if rule.forget {
		return a, nil
	}

	finished := journal.Finished{Result: result, At: now.UnixNano()}
	if err := r.cfg.Journal.Refuse(keyOf(t), acceptedOf(t, d, now), finished); err != nil {
		return r.journalFailureAnswer(err)
	}

	r.mu.Lock()
	r.open++ // queueReport decrements it, as for a command that was accepted
	r.mu.Unlock()
	r.queueReport(keyOf(t))
	return a, nil
}

// journalFailureAnswer returns the answer for a failed journal write.
func (r *Runner) journalFailureAnswer(err error) (Answer, error) {
	if r.stopIfJournalFailed(err) {
		return Answer{}, err
	}
	return NotReadyAnswer(err.Error()), nil
}

// NotReadyAnswer returns the answer of a host that cannot accept a command now.
func NotReadyAnswer(reason string) Answer {
	return Answer{State: NotReady, Reason: truncateText(reason, maxReason)}
}

// Query returns the status of a command, or false if this host never accepted it.
func (r *Runner) Query(command fleet.CommandID, attempt uint32) (Answer, bool) {
	e, ok := r.cfg.Journal.Lookup(journal.Key{Command: command, Attempt: attempt})
	switch {
	case !ok:
		return Answer{}, false
	case e.Finished != nil:
		return Answer{State: Done, Result: e.Finished.Result, Detail: r.detailOf(&e)}, true
	case e.Starts == 0 && e.Cancel == nil && ticket.IsStaged(e.Ticket):
		return Answer{State: Staged}, true
	}
	return Answer{State: Accepted}, true
}

// detailOf returns the details of a finished command. They are in the journal until
// acknowledged, and then in the blob store until evicted.
func (r *Runner) detailOf(e *journal.Entry) []byte {
	if e.Finished.Detail != nil {
		return e.Finished.Detail
	}

	signed, err := ticket.ParseResult(e.Finished.Result)
	if err != nil || signed.Detail.IsZero() {
		return nil
	}

	b, err := r.cfg.Blobs.Bytes(signed.Detail, MaxDetail)
	if err != nil {
		return nil // evicted; the voters have a copy
	}
	return b
}
