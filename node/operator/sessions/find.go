package sessions

// This file looks up one session. A session normally has a command, whose output is its event log, and
// a summary from its host. An emergency session has only the summary, and so does an "archived" one,
// whose command is no longer stored.

import (
	"context"
	"errors"
	"io"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/run"
)

// FindID resolves a session ID, a prefix of one, or "last".
func (r Reader) FindID(ctx context.Context, text string) (fleet.CommandID, error) {
	id, commandErr := run.Find(ctx, r.API, text, run.Sessions)
	if commandErr == nil {
		return id, nil
	}
	if fleet.KindOf(commandErr) != fleet.NotFound || !run.IDPrefix.MatchString(text) {
		return "", commandErr
	}

	// An archived or emergency session has only a summary. Two are enough to detect an ambiguous prefix.
	found, err := r.summaries(ctx, fleet.ListSessionSummariesRequest{Prefix: text}, 2)
	if err != nil {
		return "", err
	}
	if len(found) > 1 {
		return "", fleet.Errorf(fleet.Conflict, "several sessions have an ID that starts with %s", text).
			WithHint("list the full IDs: fleet session ls -o name")
	}
	for _, only := range found {
		return only.CommandId, nil
	}
	return "", commandErr
}

// Find reads the session that text names, as for FindID. Without details, it
// consults summaries only if there is no command.
func (r Reader) Find(ctx context.Context, text string, details bool) (*View, error) {
	id, err := r.FindID(ctx, text)
	if err != nil {
		return nil, err
	}

	q := fleet.ListSessionSummariesRequest{Prefix: string(id)}
	view, err := r.commandWithID(ctx, string(id))
	switch {
	case fleet.KindOf(err) == fleet.NotFound:
		// An archived or emergency session has only a summary.
	case err != nil:
		return nil, err
	case view == nil:
		return nil, fleet.Errorf(fleet.NotFound, "%s is not a session", id).
			WithHint("list sessions with: fleet session ls; for a command, use: fleet command show %s", id)
	case !details:
		return view, nil
	default:
		// Search only the summaries that began within a second of the command.
		q.Since, q.Until = view.Began-1, view.Began+1
	}

	// A session can have several versions of its summary. A limit of 1 would stop at the first.
	const limit = 2
	summaries, err := r.summaries(ctx, q, limit)
	if err != nil {
		return nil, err
	}
	m, ok := summaries[string(id)]
	switch {
	case view != nil:
		view.addSummary(m)
		return view, nil
	case ok:
		return new(viewOfSummary(m)), nil
	}
	return nil, fleet.Errorf(fleet.NotFound, "session %s not found", id).WithHint("list them with: fleet session ls")
}

// liveEvents returns the event log of an open session so far, waiting only briefly for the host.
func liveEvents(ctx context.Context, api *client.Client, id fleet.CommandID) string {
	const (
		firstOutputTimeout = 3 * time.Second
		nextOutputTimeout  = 300 * time.Millisecond
	)

	// The watch would last as long as the session, so cancel it once the output pauses.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	idle := time.AfterFunc(firstOutputTimeout, cancel)
	defer idle.Stop()

	var events strings.Builder
	_ = api.Watch(ctx, fleet.WatchCommandRequest{CommandId: id, Live: &fleet.LiveOutput{}}, func(ev fleet.WatchEvent) error {
		if ev.Output != nil {
			events.Write(ev.Output.Stdout)
			idle.Reset(nextOutputTimeout)
		}
		return nil
	}) // the watch is canceled on purpose, so an error is expected
	return events.String()
}

// Describe returns a session with its summary and its complete list of events.
func (r Reader) Describe(ctx context.Context, text string) (*View, error) {
	const withDetails = true
	s, err := r.Find(ctx, text, withDetails)
	if err != nil {
		return nil, err
	}

	switch {
	case s.Emergency || s.Status == sessionArchived: // no command output
	case s.Ended == 0: // still open
		s.Did = splitEvents(liveEvents(ctx, r.API, fleet.CommandID(s.CommandId)))
		if s.Status == "Pending" && len(s.Did) > 0 { // the voters learn of a start a moment later
			s.Status = "InProgress"
		}
	default:
		// Fetch the full event log; a listing has only its start.
		out, err := r.API.Output(ctx, fleet.GetCommandOutputRequest{
			CommandId:  fleet.CommandID(s.CommandId),
			InstanceId: fleet.NodeID(s.InstanceId),
			Stream:     "stdout",
		})
		if err != nil {
			return s, nil //nolint:nilerr // fall back to that start
		}

		b, readErr := io.ReadAll(out)
		if err := errors.Join(readErr, out.Close()); err != nil {
			return nil, err
		}
		s.Did = splitEvents(string(b))
	}
	return s, nil
}
