package engine

// The steps of a runbook that send a command. sendStep adds the command to the run's next record, and
// pollCommand later turns the hosts' results into the step's status and outputs. The leader relays
// those results and could forge them, so a success counts only with the host's signature.
//
// In this file, stopped means that a request to stop the run applies to the step, and late that the
// step is past its deadline. A failed step can be attempted again, unless its error is an errFinal.

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/runbook"
	"fleet/raftfsm/entry"
)

// stepDelivery is how long a step waits for an offline host. It outlasts a reboot and an election.
const stepDelivery = "2m"

// outputKey is a bit set in the keys passed to Input.Output, to distinguish them from those of
// Input.Doubtful.
const outputKey = 1 << 31

// ErrOutputLost is what Input.Output returns once the leader has given up.
var ErrOutputLost = errors.New(fleet.ReasonOutputLost)

var errOutputMasked = errors.New("its output contains a secret, which the host has masked, so it cannot be used as a value; " +
	"let the step that needs the secret read it with {{ssm-secure:NAME}}")

// bindStep binds the command of a step, without its hosts.
func (r *runbookRun) bindStep(s *runbook.Step, scope runbook.Scope) (*runbook.Command, *bound, error) {
	c, err := s.Command(scope, document.TrackIndirect)
	if err != nil {
		return nil, nil, err
	}
	c.Task.FollowDocuments = true // allowedVersion applies the runbook's pins instead
	c.Task.DeliverWithin = cmp.Or(c.Task.DeliverWithin, stepDelivery)

	name, _ := fleet.CutSelector(document.NameOf(c.Task.Document))
	if document.NeedsClient(name) {
		return nil, nil, fleet.Errorf(fleet.Invalid, "%s cannot run unattended", name)
	}

	b, err := r.bind(&c.Task, nil)
	if err != nil {
		return c, b, err // the subject of an approval shows c even if it cannot be bound
	}
	return c, b, document.CheckData(b.document, b.req.Parameters, c.Data)
}

// sendStep builds the command of step i, and attaches it to the record.
func (r *runbookRun) sendStep(i int, s *runbook.Step) error {
	target, err := r.targetOf(s, r.scope)
	if err != nil {
		return err
	}
	c, b, err := r.bindStep(s, r.scope)
	if err != nil {
		return err
	}

	targets := []fleet.WindowTarget{*target}
	r.noteLeftOut(targets, b.need)
	hosts := r.selectHosts(targets, b.need)
	if err := r.checkApprovedHosts(s.Name, targets); err != nil {
		return err
	}
	if err := r.checkSelected(target, hosts); err != nil {
		return err
	}
	if err := r.checkHosts(b, hosts); err != nil {
		return err
	}

	text := cmp.Or(c.Comment, "runbook "+r.e.Name+": "+s.Name)
	b.req.Comment = strings.ToValidUTF8(text[:min(len(text), maxComment)], "")
	const forCanaries = false
	setRateControl(&c.Task, b, forCanaries, len(hosts))

	// Destinations receive output and notifications. A stored runbook can have invalid ones, so a problem
	// with them must not keep the command from running.
	b.req.Destinations, err = r.stepDestinations(s)
	if err != nil {
		r.e.Steps[i].Reason = truncateReason("its bucket and topic get nothing: " + err.Error())
	}
	command, err := r.commandFor(b, hosts)
	if err != nil {
		return err
	}

	// The ID is derived from the step's position in the run, so neither a leader nor a restored
	// fleet can run the command twice.
	step := &r.e.Steps[i]
	step.Command = fleet.CommandID(fleet.DerivedID(r.e.ID, strconv.Itoa(i), s.Name))
	step.Digest = command.Digest()
	step.Installs = b.installs
	step.NotAfter = r.in.Stamp + r.runDeadline() - r.in.Time // in fleet time
	r.command = command
	return nil
}

// pollCommand ends step i once its command has ended.
func (r *runbookRun) pollCommand(i int, stopped, late bool) {
	step := &r.e.Steps[i]
	c := r.Command(step.Command)
	switch {
	case c == nil || c.History != nil:
		// The command of an open step is missing or archived, which happens only in a forged snapshot.
		r.e.Halted = true
		r.broken = errors.New("the result of step " + step.Task + " is unknown")
		r.endStep(i, fleet.ExecutionFailed, r.broken)
		return
	case c.Open() && !r.shouldAbandonCommand(step, stopped, late):
		return
	}

	counts, status, err := r.evaluateCommand(i, c, stopped, late)
	if !r.e.Halted {
		problem := r.keepOutput(i, c, status)
		if r.retry != nil { // the output cannot be read yet, so the step stays open
			return
		}
		if problem != nil && status == fleet.ExecutionSuccess { // another attempt would repeat a command that worked
			status, err = fleet.ExecutionFailed, errFinal{problem}
		}
	}
	step.Counts = counts
	r.endStep(i, status, err)
	r.noteSkippedHosts(step, c)
}

// evaluateCommand verifies the hosts' results for the command of step i, and returns how the step
// ends. A forged result also halts the run.
func (r *runbookRun) evaluateCommand(i int, c *fleet.Command, stopped, late bool) (_ fleet.HostCounts, status fleet.ExecutionStatus, reason error) {
	step := &r.e.Steps[i]
	hosts := outcomes{}
	forged, doubtful := r.addVerifiedOutcomes(hosts, i, c)
	sum := hosts.sum()

	if forged > 0 {
		r.e.Halted = true
		r.broken = errForged
		return sum.Counts, fleet.ExecutionFailed, errForged
	}
	if doubtful > 0 { // patching reported success, but may have failed
		return sum.Counts, fleet.ExecutionFailed, errDoubtful
	}

	if c.Open() { // the step gives up on the hosts that have not finished
		sum.Counts.Failed += sum.Counts.Running
		sum.Counts.Running = 0
		status, reason = r.abandonedStatus(step, c, stopped)
	} else {
		status, reason = r.commandStatus(step, c, &sum, stopped, late)
	}
	return sum.Counts, status, reason
}

// abandonedStatus returns how a step ends although its command is still open. The error is final,
// because another attempt could run concurrently with that command.
func (r *runbookRun) abandonedStatus(step *fleet.ExecutionStep, c *fleet.Command, stopped bool) (fleet.ExecutionStatus, error) {
	err := fmt.Errorf("%s did not confirm the cancellation, so the result is unknown", r.unfinishedHostsText(c))
	if stopped {
		return fleet.ExecutionCancelled, errFinal{err}
	}
	return fleet.ExecutionCutOff, errFinal{fmt.Errorf("%w; %w", errStepTimedOut(step), err)}
}

// commandStatus returns how a step ends, given the verified outcomes of its finished command. With
// a successful status, the error names the failures that were tolerated.
func (r *runbookRun) commandStatus(
	step *fleet.ExecutionStep, c *fleet.Command, hosts *fleet.HostOutcomes, stopped, late bool,
) (fleet.ExecutionStatus, error) {
	// Without a limit, a failure does not stop the command, but it does fail the step.
	tolerated := 0
	if c.MaxErrors != fleet.Unlimited {
		_, tolerated = c.Limits()
	}

	n := hosts.Counts
	failures := n.Failed + n.Offline
	cancelled := c.Count(fleet.Cancelled) > 0
	ranToEnd := n.NotStarted == 0 && !cancelled
	onlyTimeouts := n.Failed > 0 && c.Count(fleet.ExecutionTimedOut) == failures
	err := r.failedHostsError(c, hosts)

	switch {
	case ranToEnd && n.Succeeded > 0 && failures <= tolerated:
		return fleet.ExecutionSuccess, err
	case stopped:
		return fleet.ExecutionCancelled, nil
	case late && step.Cancelled:
		return fleet.ExecutionCutOff, errStepTimedOut(step)
	case cancelled:
		return fleet.ExecutionCancelled, errFinal{errors.New("its command was cancelled")}
	case onlyTimeouts:
		return fleet.ExecutionCutOff, err
	case n.Succeeded == 0 && failures <= tolerated && tolerated > 0:
		return fleet.ExecutionFailed, fmt.Errorf("%w; %w", err, errNoneSucceeded)
	}
	return fleet.ExecutionFailed, err
}

var errNoneSucceeded = errors.New("MaxErrors applies only if at least one succeeds")

// cancelTime is how long a step waits for its hosts to confirm a cancellation.
const cancelTime = 30 * time.Second

// shouldAbandonCommand reports whether a step has waited long enough for a cancelled command. A dead host
// would otherwise hold up onFailure, onCancel and the end of the run until the command expires.
func (r *runbookRun) shouldAbandonCommand(step *fleet.ExecutionStep, stopped, late bool) bool {
	// The hosts cannot have received a cancellation that is not committed yet.
	stored := r.Execution(r.e.ID)
	if !stored.Steps[len(r.e.Steps)-1].Cancelled {
		return false
	}

	over := func(since int64) bool { return r.in.Time >= since+int64(cancelTime) }
	if stopped && over(r.e.Run.Stopping) {
		return true
	}
	return late && over(step.Deadline)
}

func (r *runbookRun) unfinishedHostsText(c *fleet.Command) string {
	var names []string
	for _, row := range r.Invocations(c.ID) {
		if !row.State.Final() {
			names = append(names, r.NodeName(c.Targets[row.Index]))
		}
	}
	slices.Sort(names)
	return fleet.FewOf(names)
}

// failedHostsError names the hosts that did not succeed; it is nil if there are none.
func (r *runbookRun) failedHostsError(c *fleet.Command, h *fleet.HostOutcomes) error {
	// If there is only one host, prefer its own reason or exit code.
	unsuccessful := h.Counts.Failed + h.Counts.Offline + h.Counts.NotStarted
	if len(c.Targets) == 1 && unsuccessful == 1 {
		name := r.NodeName(c.Targets[0])
		row := r.Invocations(c.ID)[0]
		if h.Counts.Failed == 1 && row.Reason != "" {
			return fmt.Errorf("%s failed: %s", name, row.Reason)
		}
		if row.Code > 0 {
			return fmt.Errorf("%s failed with exit code %d", name, row.Code)
		}
	}

	groups := []struct {
		ids  []fleet.NodeID
		n    int
		verb string
	}{
		{h.Failed, h.Counts.Failed, "failed"},
		{h.Offline, h.Counts.Offline, "could not be reached"},
		{h.NotStarted, h.Counts.NotStarted, "did not start"},
	}

	var parts []string
	for _, group := range groups {
		switch {
		case group.n == 1:
			parts = append(parts, r.NodeName(group.ids[0])+" "+group.verb)
		case group.n > 1:
			parts = append(parts, fmt.Sprintf("%d hosts %s", group.n, group.verb))
		}
	}
	if parts == nil {
		return nil
	}
	return errors.New(strings.Join(parts, ", "))
}

// keepOutput stores the outputs of step i. A host's exit code and output count only with its signature.
// If the output is temporarily unreadable, it sets r.retry instead.
func (r *runbookRun) keepOutput(i int, c *fleet.Command, status fleet.ExecutionStatus) error {
	s := r.book.Step(r.e.Steps[i].Task)
	ran := runbook.Ran{CommandID: c.ID, Status: string(status)}

	// A step has an exit code and output only if it ran on a single host.
	var readErr error
	rows := r.Invocations(c.ID)
	if len(rows) == 1 && !c.Open() && signedByHost(r.View, c, &rows[0]) {
		ran.Code = new(int(rows[0].Code))
		if s.ReadsOutput() {
			ran.Output, readErr = r.readOutput(i, c, &rows[0])
		}
	}

	if readErr != nil {
		permanent := errors.Is(readErr, ErrOutputLost) || errors.Is(readErr, errOutputMasked) || fleet.KindOf(readErr) == fleet.TooLarge
		if !permanent {
			r.retry = fmt.Errorf("read the output of step %s: %w", s.Name, readErr)
			return nil
		}

		// The leader alone can declare output lost, so that must not pass for empty output. Without
		// an exit code, the output counts as unknown.
		ran.Code = nil
	}

	outputs, err := s.CommandResults(ran)
	setErr := r.set(outputs) // keep the outputs that are known, even if others are not
	return cmp.Or(readErr, err, setErr)
}

// readOutput returns the standard output of step i, unless it is not what the command printed.
func (r *runbookRun) readOutput(i int, c *fleet.Command, row *fleet.Invocation) ([]byte, error) {
	if row.Has(fleet.StdoutMasked) && r.Features() >= entry.Level9 {
		return nil, errOutputMasked
	}
	return r.in.Output(outputKey|uint32(i), c, row)
}
