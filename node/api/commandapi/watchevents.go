package commandapi

// This file builds the events that WatchCommand streams (see watch.go): one for each row, which is a
// command's run on one host, and one with the command's totals. A row's event can include the start
// of the output. That comes from the row's detail, a separate record of the command's steps.

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"fleet/node/api/clusterview"
	"fleet/node/command/runcmd"
	"fleet/node/command/ssmview"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// eventFetch is the timeout for fetching the output of one batch of hosts. It is shorter than
// the client's idle timeout.
const eventFetch = 10 * time.Second

// prefetchDetails copies the details of rows to this host, if the client has asked for output.
func (w *watcher) prefetchDetails(ctx context.Context, rows []row) {
	if !w.req.Output || w.handlers.Prefetch == nil {
		return
	}

	var details []fleet.Digest
	for _, r := range rows {
		if r.readsOutput && !r.inv.Detail.IsZero() {
			details = append(details, r.inv.Detail)
		}
	}
	w.handlers.Prefetch(ctx, details)
}

// events builds the events for a batch of rows, with output if requested. It has a timeout,
// because no heartbeat is sent meanwhile.
func (w *watcher) events(ctx context.Context, store *state.Store, rows []row) []*fleet.InvocationEvent {
	ctx, cancel := context.WithTimeout(ctx, eventFetch)
	defer cancel()

	events := make([]*fleet.InvocationEvent, len(rows))
	var all sync.WaitGroup
	for i, r := range rows {
		events[i] = w.event(store, r)
		if w.req.Output && r.readsOutput && !r.inv.Detail.IsZero() {
			all.Go(func() { w.addOutput(ctx, events[i], r) })
		}
	}
	all.Wait()
	return events
}

// event describes the state of one invocation, without its output.
func (w *watcher) event(store *state.Store, r row) *fleet.InvocationEvent {
	e := &fleet.InvocationEvent{
		InstanceId:    r.node(),
		Name:          clusterview.HostName(store, r.node()),
		Status:        r.inv.State.Status(),
		StatusDetails: r.inv.State.Details(),
		ResponseCode:  int(r.inv.Code),
		Reason:        statusReason(w.call.Scope, store, r),
		Final:         r.inv.State.Final(),
		Started:       fleet.InstantOf(r.inv.Started),
		Ended:         fleet.InstantOf(r.inv.Ended),
	}

	// A host that never started has no output to hide.
	if mayHaveOutput := r.running() || !r.inv.Detail.IsZero(); mayHaveOutput && !r.readsOutput {
		e.OutputHidden, e.OutputError = true, fleet.WhyOutputIsHidden
	}

	if e.Reason == r.inv.Reason { // otherwise it explains a delay
		e.ReasonCodes = r.inv.ReasonCodes
	}
	e.ReasonCode = e.Code()
	if r.inv.State.Holds() {
		e.Deadline = fleet.InstantOf(r.cmd.FinishBy(r.inv) + int64(entry.Skew))
	}

	// The reason of a successful patch command is a remark. An old stored result has only its text.
	if document.Patches(r.cmd.DocumentName) && r.inv.State == fleet.Success && e.Reason != "" {
		e.PatchRemark = new(r.inv.Remark())
	}
	return e
}

// addOutput adds the start of an invocation's stdout and stderr to e. A failed read affects only
// this host, so it is reported in the event and does not end the stream.
func (w *watcher) addOutput(ctx context.Context, e *fleet.InvocationEvent, r row) {
	detail, err := w.handlers.StateWriter.Detail(ctx, r.cmd, r.inv)
	if err != nil {
		e.OutputError = outputError(err)
		return
	}
	if detail == nil {
		return
	}

	stdout := func(s *runcmd.StepDetail) *runcmd.StreamDetail { return &s.Stdout }
	stderr := func(s *runcmd.StepDetail) *runcmd.StreamDetail { return &s.Stderr }
	e.Stdout, err = w.joinSteps(ctx, r.node(), detail, stdout)
	if err != nil {
		e.OutputError = outputError(err)
		return
	}
	e.Stderr, err = w.joinSteps(ctx, r.node(), detail, stderr)
	if err != nil {
		e.OutputError = outputError(err)
	}
}

// joinSteps concatenates stdout or stderr of all steps, in order, up to MaxEventOutput bytes. If
// the result is truncated, it has a digest that identifies the complete output.
func (w *watcher) joinSteps(ctx context.Context, host fleet.NodeID, d *runcmd.Detail,
	pick func(*runcmd.StepDetail) *runcmd.StreamDetail) (fleet.OutputText, error) {
	var out fleet.OutputText
	var head []byte // the start of the concatenated output
	stepDigests := sha256.New()
	for i := range d.Steps {
		// The digest and the sizes cover all steps, including those that no longer fit into head.
		stream := pick(&d.Steps[i])
		stepDigests.Write(stream.Digest[:])
		out.Total += stream.Total
		out.Kept += stream.Stored
		out.End = cmp.Or(endOf(stream), out.End)

		room := fleet.MaxEventOutput - len(head)
		if stream.Total == 0 || room == 0 {
			continue
		}
		part, err := w.handlers.readStreamHead(ctx, host, stream, room)
		if err != nil {
			return out, err
		}
		head = append(head, part...)
	}

	out.Truncated = uint64(len(head)) < out.Total
	text := head
	if out.Truncated {
		out.Digest = hex.EncodeToString(stepDigests.Sum(nil))
		text = trimPartialRune(head) // a cut inside a character must not make the output count as binary
	}

	// A JSON string cannot hold invalid UTF-8, so binary output has a field of its own.
	if utf8.Valid(text) {
		out.Text = string(text)
	} else {
		out.Bytes = head
	}
	return out, nil
}

// endOf returns the end of a truncated stream as text.
func endOf(s *runcmd.StreamDetail) string { return strings.ToValidUTF8(string(s.Tail), "\ufffd") }

// trimPartialRune removes an incomplete UTF-8 sequence from the end of b. For example, "5\xe2\x82"
// lacks the last byte of a euro sign, and becomes "5".
func trimPartialRune(b []byte) []byte {
	for size := 1; size < utf8.UTFMax && size <= len(b); size++ {
		start := len(b) - size
		if !utf8.RuneStart(b[start]) {
			continue
		}
		if utf8.FullRune(b[start:]) {
			return b
		}
		return b[:start]
	}
	return b
}

// commandEvent returns the status of a whole command, and its counts of hosts by state.
func commandEvent(cmd *fleet.Command) fleet.CommandEvent {
	view := ssmview.Command(cmd)
	e := fleet.CommandEvent{
		CommandId:     cmd.ID,
		Status:        view.Status,
		StatusDetails: view.StatusDetails,
		Ended:         !cmd.Open(),
		GivenUp:       fleet.InstantOf(cmd.ReachBy() + int64(entry.Skew)), // the delivery deadline, plus the tolerated clock skew

		TargetCount:           view.TargetCount,
		CompletedCount:        view.CompletedCount,
		SuccessCount:          cmd.Count(fleet.Success),
		ErrorCount:            view.ErrorCount,
		DeliveryTimedOutCount: view.DeliveryTimedOutCount,
		InProgressCount:       cmd.Count(fleet.InProgress),
		CancellingCount:       cmd.Count(fleet.CancelPending, fleet.CancelInProgress),
		StagedCount:           cmd.Count(fleet.Staged),
		ReleasedCount:         cmd.Count(fleet.Released),
		TerminatedCount:       cmd.Count(fleet.Terminated),
	}

	if cmd.RateControlled() { // otherwise the limits have no effect
		e.MaxConcurrency, e.MaxErrors = cmd.MaxConcurrency, cmd.MaxErrors
	}
	return e
}
