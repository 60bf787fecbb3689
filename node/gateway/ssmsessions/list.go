package ssmsessions

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/datachannel"
	"fleet/node/gateway/listing"
	"fleet/node/gateway/model"
	"fleet/node/gateway/shapes"
	"fleet/node/lib/awsjson"
	"fleet/node/operator/sessions"
)

const sessionCancelling = "Cancelling" // the status of a session's command

// maxSessionScan limits how many sessions one request reads at a time to fill its page.
const maxSessionScan = 4000

var sessionFields = listing.Filters[model.Session]{
	"SessionId":  func(s *model.Session) []string { return []string{s.SessionId} },
	"Target":     func(s *model.Session) []string { return []string{s.Target} },
	"Status":     func(s *model.Session) []string { return []string{s.Status} },
	"AccessType": func(s *model.Session) []string { return []string{s.AccessType} },
	"Owner":      func(s *model.Session) []string { return []string{s.Owner, sessionOperator(s.Owner)} },
}

// sessionOperator returns the name of an owner that is given as a name or an ARN.
func sessionOperator(owner string) string { return strings.TrimPrefix(owner, shapes.OperatorARN("")) }

// A sessionQuery is a request of DescribeSessions.
type sessionQuery struct {
	active       bool                  // list the open sessions instead of the history
	since, until time.Time             // bounds on a session's start; zero if there is none
	equal        []model.SessionFilter // filters on sessionFields
}

func parseSessionQuery(req *model.DescribeSessionsRequest) (*sessionQuery, error) {
	q := &sessionQuery{active: req.State == "Active"}
	for _, f := range req.Filters {
		if sessionFields[f.Key] != nil {
			q.equal = append(q.equal, f)
			continue
		}

		// The other filters are times. If one is repeated, the narrowest bound wins.
		at, err := time.Parse(time.RFC3339, f.Value)
		if err != nil {
			return nil, awsjson.Invalidf("invalid %s %.40q: expected a time such as 2026-07-07T00:00:00Z", f.Key, f.Value)
		}
		switch {
		case f.Key == "InvokedAfter" && at.After(q.since):
			q.since = at
		case f.Key == "InvokedBefore" && (q.until.IsZero() || at.Before(q.until)):
			q.until = at
		}
	}
	return q, nil
}

// matches reports whether a session matches. Owner also matches the person behind a lease or access key.
func (q *sessionQuery) matches(s *model.Session, person string) bool {
	active := s.EndDate == 0
	began := time.Unix(0, s.StartDate.Nanos())
	tooLate := !q.until.IsZero() && !began.Before(q.until)
	if active != q.active || began.Before(q.since) || tooLate {
		return false
	}

	for _, f := range q.equal {
		namesPerson := f.Key == "Owner" && person != "" && sessionOperator(f.Value) == person
		if !namesPerson && !slices.Contains(sessionFields[f.Key](s), f.Value) {
			return false
		}
	}
	return true
}

// A sessionCursor is the position of a session in the list. Its text is a NextToken.
type sessionCursor struct {
	began int64 // Unix nanoseconds
	id    string
}

const sessionCursorFormat = "%d/%s"

// atStart reports whether the cursor precedes all sessions, as it does without a NextToken.
func (c sessionCursor) atStart() bool { return c.id == "" }

// compare orders the newest first.
func (c sessionCursor) compare(b sessionCursor) int {
	return cmp.Or(cmp.Compare(b.began, c.began), strings.Compare(c.id, b.id))
}

func (c sessionCursor) String() string { return fmt.Sprintf(sessionCursorFormat, c.began, c.id) }

func sessionCursorOf(v sessions.View) sessionCursor {
	return sessionCursor{v.Began.Nanos(), v.CommandId}
}

// describeSessions does not use listing.Page, because the history is too long to read for each request.
func (s *Service) describeSessions(
	ctx context.Context, c *call.Call, req *model.DescribeSessionsRequest,
) (*model.DescribeSessionsResponse, error) {
	q, err := parseSessionQuery(req)
	if err != nil {
		return nil, err
	}

	var after sessionCursor
	if req.NextToken != "" {
		if _, err := fmt.Sscanf(req.NextToken, sessionCursorFormat, &after.began, &after.id); err != nil {
			return nil, awsjson.Errorf("InvalidNextToken", "NextToken is not from an earlier response to this request")
		}
	}

	return s.sessionPage(ctx, c, q, after)
}

// sessionPage returns the matching sessions that follow a cursor. The voters apply only some of the
// filters, so it reads ever larger batches until the page is full. The cursor advances over every
// session that is examined, whether or not it matches, and each batch continues from it.
func (s *Service) sessionPage(
	ctx context.Context, c *call.Call, q *sessionQuery, after sessionCursor,
) (*model.DescribeSessionsResponse, error) {
	response := new(model.DescribeSessionsResponse)
	size := c.PageSize()

	// A batch overlaps the previous one (see periodAfter), and must show whether another page follows.
	const spareSessions = 10
	for limit := size + spareSessions; limit <= maxSessionScan; limit *= 2 {
		views, more, err := sessionCandidates(ctx, c, q, after, limit)
		if err != nil {
			return nil, err
		}

		slices.SortFunc(views, func(a, b sessions.View) int { return sessionCursorOf(a).compare(sessionCursorOf(b)) })
		for _, v := range views {
			if !after.atStart() && sessionCursorOf(v).compare(after) <= 0 {
				continue // an earlier batch or page covered it
			}
			if session := s.sessionOf(v); q.matches(&session, v.Person) {
				if len(response.Sessions) == size {
					// This session starts the next page.
					response.NextToken = after.String()
					return response, nil
				}
				response.Sessions = append(response.Sessions, session)
			}
			after = sessionCursorOf(v)
		}
		if !more {
			return response, nil
		}
	}

	// The scan limit was reached, so the client continues from a short page.
	response.NextToken = after.String()
	return response, nil
}

// sessionCandidates returns the newest sessions that may match a query and follow a cursor.
func sessionCandidates(
	ctx context.Context, c *call.Call, q *sessionQuery, after sessionCursor, limit int,
) (views []sessions.View, more bool, _ error) {
	filter := q.periodAfter(after)
	for _, f := range q.equal {
		switch f.Key {
		case "SessionId":
			const withDetails = true
			v, err := sessionByID(ctx, c, f.Value, withDetails)
			if err != nil {
				return nil, false, err
			}
			if v == nil {
				return nil, false, nil
			}
			return []sessions.View{*v}, false, nil
		case "Target":
			if _, invalid := fleet.ParseNodeID(f.Value); invalid != nil {
				return nil, false, nil // SSM identifies targets only by ID
			}
			filter.Host = f.Value
		case "Owner":
			filter.Operator = sessionOperator(f.Value)
		}
	}

	// A session is stored both as a summary and as a command, so the filter is translated for each.
	summaryRequest, commandFilters, err := filter.Query(time.Now())
	if err != nil {
		return nil, false, err
	}
	if q.active {
		views, err = sessionReader(c).Active(ctx, summaryRequest, commandFilters)
	} else {
		views, err = sessionReader(c).List(ctx, summaryRequest, commandFilters, limit)
		more = len(views) == limit
	}
	unknownHost := filter.Host != "" && awserr.KindOf(err) == fleet.NotFound // it has no sessions
	if err != nil && !unknownHost {
		return nil, false, err
	}
	return views, more, nil
}

// periodAfter returns a filter for the part of the query's period that follows a cursor. The voters
// compare whole seconds, so its bounds are wider than the query's.
func (q *sessionQuery) periodAfter(after sessionCursor) (filter sessions.Filter) {
	until := q.until
	if !after.atStart() {
		until = time.Unix(0, after.began)
	}
	if !until.IsZero() {
		filter.Until = until.Add(time.Second).UTC().Format(time.RFC3339)
	}
	if q.since.Unix() > 0 {
		filter.Since = q.since.Add(-time.Second).UTC().Format(time.RFC3339)
	}
	return filter
}

func (s *Service) sessionOf(v sessions.View) model.Session {
	session := model.Session{
		SessionId:  v.CommandId,
		Target:     v.InstanceId,
		StartDate:  shapes.TimeOf(v.Began),
		EndDate:    shapes.TimeOf(v.Ended),
		Status:     sessionStatus(v),
		Owner:      shapes.OperatorARN(fleet.OperatorName(v.Operator)),
		Reason:     v.Reason,
		Details:    v.Why,
		AccessType: "Standard",
	}

	// Only the gateway that serves a session knows its document and the state of its connection.
	if live := s.table.find(v.CommandId); live != nil && v.Ended == 0 {
		session.DocumentName = live.plan.document
		if v.Status != sessionCancelling {
			session.Status = string(live.channel.State())
		}
	}
	return session
}

func sessionStatus(v sessions.View) string {
	switch {
	case v.Failed():
		return "Failed"
	case v.Ended != 0:
		return "Terminated"
	case v.Status == sessionCancelling:
		return "Terminating"
	case v.Status == "Pending":
		return string(datachannel.Connecting)
	}
	return string(datachannel.Connected)
}
