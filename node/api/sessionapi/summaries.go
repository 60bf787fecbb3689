package sessionapi

import (
	"context"
	"slices"

	"fleet/node/api/apicall"
	"fleet/node/api/paging"
	"fleet/node/api/scope"
	"fleet/node/fleet"
	"fleet/raftfsm/state"
)

// This file lists session summaries, which record who opened a session, where and when. h.Sessions
// gathers them from all voters, newest first, without regard to the caller's permissions. For a
// caller whose roles have limits, one page of visible sessions can therefore take many such queries.
//
// A position identifies a summary by its start time and ID. A list continues after a position, which
// the caller gets as a page token, so it must not reveal the ID of a hidden session.

const maxSessionFilter = 256 // bytes

// ListSessionSummaries lists the visible sessions.
func (h *Handlers) ListSessionSummaries(ctx context.Context, c *apicall.Call, _ *state.Store,
	req *fleet.ListSessionSummariesRequest) (_ *fleet.ListSessionSummariesResult, err error) {
	if max(len(req.Prefix), len(req.Host), len(req.User), len(req.Operator)) > maxSessionFilter {
		return nil, fleet.Errorf(fleet.Invalid, "a filter is longer than %d bytes", maxSessionFilter)
	}
	if req.MaxResults, err = paging.Size(req.MaxResults, 1, fleet.MaxSessionsPage); err != nil {
		return nil, err
	}

	// h.Sessions takes and returns a plain position in NextToken. Only the caller sees it encoded.
	if req.NextToken, err = paging.Key(req.NextToken); err != nil {
		return nil, err
	}

	var result *fleet.ListSessionSummariesResult
	if c.Scope.All {
		result, err = h.Sessions(ctx, req)
	} else {
		result, err = h.visibleSessions(ctx, c.Scope, req)
	}
	if err != nil {
		return result, err
	}

	// With OrPerson, the search also treats "kim" as short for "kim@corp". If kim is someone's full
	// name, those sessions belong to someone else.
	if req.OrPerson && c.Scope.IsFullName(req.Operator) {
		ofSomeoneElse := func(s fleet.SessionSummary) bool { return s.Operator != req.Operator && s.Person != req.Operator }
		result.Sessions = slices.DeleteFunc(result.Sessions, ofSomeoneElse)
	}

	if result.NextToken != "" {
		result.NextToken = paging.Token(result.NextToken)
	}
	return result, nil
}

// SessionSearch is how long one request may search for visible sessions. After that it
// returns a short page.
const SessionSearch = apicall.ReadTime / 2

// visibleSessions fills a page with the summaries that the caller may read.
func (h *Handlers) visibleSessions(ctx context.Context, sc *scope.Scope,
	req *fleet.ListSessionSummariesRequest) (*fleet.ListSessionSummariesResult, error) {
	result := &fleet.ListSessionSummariesResult{Sessions: []fleet.SessionSummary{}}
	began := h.Now()
	lastDelivered := req.NextToken // position of the last summary that the caller has received

	query := *req
	query.MaxResults = fleet.MaxSessionsPage
	for {
		page, err := h.Sessions(ctx, &query)
		if err != nil {
			return nil, err
		}
		addUnansweredVoters(sc, result, page.Unanswered)

		for i := range page.Sessions {
			if summary := &page.Sessions[i]; sc.SeesSession(summary) {
				result.Sessions = append(result.Sessions, *summary)
				lastDelivered = summary.Position()
			}
			if len(result.Sessions) == req.MaxResults {
				result.NextToken = lastDelivered
				return result, nil
			}
		}

		if page.NextToken == "" {
			return result, nil
		}
		query.NextToken = page.NextToken

		if h.Now().Sub(began) > SessionSearch {
			lastExamined := &page.Sessions[len(page.Sessions)-1]
			result.NextToken = resumePosition(lastExamined, lastDelivered)
			return result, nil
		}
	}
}

// addUnansweredVoters lists the voters that did not respond, under names that the caller may see.
func addUnansweredVoters(sc *scope.Scope, result *fleet.ListSessionSummariesResult, voters []string) {
	for _, voter := range voters {
		name := sc.Unanswered(voter)
		if !slices.Contains(result.Unanswered, name) {
			result.Unanswered = append(result.Unanswered, name)
		}
	}
}

// resumePosition returns where a search that ran out of time continues. examined is the last
// summary that it read, and delivered is the position of the last one that the caller got, or "".
func resumePosition(examined *fleet.SessionSummary, delivered string) string {
	// The summary may be hidden, so use its time without its ID: "~" sorts after all IDs.
	at := fleet.SessionSummary{CommandId: "~", Began: examined.Began}
	if delivered == "" {
		return at.Position()
	}

	// Sessions are listed newest first, so a greater position would repeat delivered ones.
	return min(at.Position(), delivered)
}
