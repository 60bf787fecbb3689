package sessions

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/audit"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
)

// A session has up to two records, which this file joins by their ID:
//
//   - The command that opened it, and that command's invocation on the host. An emergency session
//     has none, and an "archived" session is one whose command is no longer stored.
//   - A summary that the host sends to the voters, with details such as how the session ended.

// Reader reads the list of sessions.
type Reader struct {
	API *client.Client
	Now func() time.Time

	// Incomplete is called with the voters that did not provide their summaries.
	Incomplete func(voters []string)
}

// listCommandSessions reads the newest sessions that still have a command. user may be empty.
func (r Reader) listCommandSessions(ctx context.Context, req ssm.ListCommandsRequest, user string, limit int) ([]View, error) {
	req.Filters = slices.Concat(run.Sessions.Filters, req.Filters)

	count := 0 // across all pages
	readPage := func(page *ssm.ListCommandsResult) (found []View, next string) {
		for _, cmd := range page.Commands {
			s := viewOfCommand(&cmd)
			if user != "" && user != s.User {
				continue
			}

			found = append(found, s)
			count++
			if count == limit {
				return found, "" // an empty token ends the listing
			}
		}
		return found, page.NextToken
	}
	all, err := operator.List(ctx, r.API, ops.ListCommands, &req, &req.NextToken, readPage)
	if err != nil {
		return nil, err
	}

	if err := r.addInvocations(ctx, req, all); err != nil {
		return nil, err
	}
	return all, nil
}

// addInvocations adds the host, duration and events to the sessions that a request has listed.
func (r Reader) addInvocations(ctx context.Context, listing ssm.ListCommandsRequest, all []View) error {
	index := map[string]int{}
	for i := range all {
		index[all[i].CommandId] = i
	}

	// Select the same sessions. Unlike commands, invocations do not support the filter stillOpen.
	filters := slices.DeleteFunc(listing.Filters, func(f ssm.CommandFilter) bool { return f == stillOpen })
	req := ssm.ListCommandInvocationsRequest{CommandId: listing.CommandId, InstanceId: listing.InstanceId, Filters: filters, Details: true}

	missing := len(all) // each session has one host, and so one invocation
	for missing > 0 {
		var page ssm.ListCommandInvocationsResult
		if err := ops.ListCommandInvocations.Call(ctx, r.API, req, &page); err != nil {
			return err
		}

		for _, inv := range page.CommandInvocations {
			if i, listed := index[inv.CommandId]; listed {
				all[i].addInvocation(&inv)
				missing--
			}
		}

		req.NextToken = page.NextToken
		if req.NextToken == "" {
			break
		}
	}
	return nil
}

// summaries reads the newest summaries that match req, by session ID.
func (r Reader) summaries(ctx context.Context, req fleet.ListSessionSummariesRequest, limit int) (map[string]fleet.SessionSummary, error) {
	all := map[string]fleet.SessionSummary{}
	var unanswered []string
	for len(all) < limit {
		req.MaxResults = min(limit, fleet.MaxSessionsPage)
		var page fleet.ListSessionSummariesResult
		if err := ops.ListSessionSummaries.Call(ctx, r.API, req, &page); err != nil {
			return nil, err
		}

		for _, m := range page.Sessions {
			if err := m.Validate(); err != nil {
				return nil, err
			}
			all[string(m.CommandId)] = m
		}
		unanswered = append(unanswered, page.Unanswered...)

		req.NextToken = page.NextToken
		if req.NextToken == "" {
			break
		}
	}

	if len(unanswered) > 0 && r.Incomplete != nil {
		slices.Sort(unanswered)
		r.Incomplete(slices.Compact(unanswered))
	}
	return all, nil
}

// summariesByAnyName is like summaries, but req can have a person's real name. Unlike a command, a
// summary has only the stored one, which the audit trail provides to those who may read it.
func (r Reader) summariesByAnyName(ctx context.Context, req fleet.ListSessionSummariesRequest, limit int) (map[string]fleet.SessionSummary, error) {
	if !req.OrPerson {
		return r.summaries(ctx, req, limit)
	}
	names, err := audit.WithStoredNames(ctx, r.API, []string{req.Operator})
	if fleet.KindOf(err) == fleet.Denied {
		return r.summaries(ctx, req, limit)
	}
	if err != nil {
		return nil, err
	}

	all := map[string]fleet.SessionSummary{}
	for _, req.Operator = range names {
		found, err := r.summaries(ctx, req, limit)
		if err != nil {
			return nil, err
		}
		maps.Copy(all, found)
	}
	return all, nil
}

// List returns the newest sessions. q selects summaries; filters must select the
// commands of the same operator and period.
func (r Reader) List(ctx context.Context, q fleet.ListSessionSummariesRequest, filters []ssm.CommandFilter, limit int) (all []View, err error) {
	// A removed host can still have summaries, so an unknown host is an error only if none are found.
	var unknownHostErr error
	if q.Host != "" {
		const brief = true
		n, err := targets.OneOrRemoved(ctx, r.API, q.Host, brief)
		switch {
		case err == nil:
			q.Host = string(n.InstanceId)
		case targets.IsMissing(err):
			unknownHostErr = err
		default:
			return nil, err
		}
	}

	// The root key opens only emergency sessions, which have no commands.
	if unknownHostErr == nil && q.Operator != fleet.RootOperator {
		all, err = r.listCommandSessions(ctx, ssm.ListCommandsRequest{InstanceId: q.Host, Filters: filters}, q.User, limit)
		if err != nil {
			return nil, err
		}
	}
	summaries, err := r.summariesByAnyName(ctx, q, limit)
	if err != nil {
		return nil, err
	}

	all, err = r.joinSummaries(ctx, all, summaries)
	if err != nil {
		return nil, err
	}
	if len(all) == 0 {
		return nil, unknownHostErr
	}
	slices.SortStableFunc(all, func(a, b View) int { return cmp.Compare(b.Began, a.Began) })
	return all[:min(len(all), limit)], nil
}

// joinSummaries moves each session's summary from summaries into its view, and then appends a
// view for each summary that is left.
func (r Reader) joinSummaries(ctx context.Context, views []View, summaries map[string]fleet.SessionSummary) ([]View, error) {
	var newest fleet.Instant
	for i := range views {
		view := &views[i]
		view.addSummary(summaries[view.CommandId])
		delete(summaries, view.CommandId)
		newest = max(newest, view.Began)
	}

	for id, summary := range summaries {
		view := viewOfSummary(summary)
		if r.mayHaveUnlistedCommand(summary, newest) {
			// Look for the command again before treating the session as archived.
			late, err := r.commandWithID(ctx, id)
			if err != nil && fleet.KindOf(err) != fleet.NotFound {
				return nil, err
			}
			if late != nil {
				view = *late
				view.addSummary(summary)
			}
		}
		views = append(views, view)
	}
	return views, nil
}

// mayHaveUnlistedCommand reports whether a session may have started after the commands were listed,
// but before the summaries were. newestListed is the start of the newest session with a command.
func (r Reader) mayHaveUnlistedCommand(summary fleet.SessionSummary, newestListed fleet.Instant) bool {
	if summary.Emergency || summary.Began < newestListed {
		return false
	}
	const recent = 24 * time.Hour
	began := time.Unix(0, summary.Began.Nanos())
	return r.Now().Sub(began) < recent
}

// commandWithID reads one session from its command. It returns nil if the command is not a session.
func (r Reader) commandWithID(ctx context.Context, id string) (*View, error) {
	const anyUser, limit = "", 1
	views, err := r.listCommandSessions(ctx, ssm.ListCommandsRequest{CommandId: id}, anyUser, limit)
	if err != nil {
		return nil, err
	}
	if len(views) == 0 {
		return nil, nil
	}
	return &views[0], nil
}
