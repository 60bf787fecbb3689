package sessions

import (
	"time"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/ssm"
)

const invokedAfter = "InvokedAfter"

// A Filter holds the flags of "fleet session ls". All fields are optional.
type Filter struct {
	Host, User, Operator string
	Since, Until         string // see operator.ParseWhen
	Emergency            bool
}

// Query returns the arguments of Reader.List. A listing combines the summaries that hosts report with
// the commands that opened the sessions, so the filter takes two forms: q selects the summaries, and
// filters selects the commands.
func (f Filter) Query(now time.Time) (q fleet.ListSessionSummariesRequest, filters []ssm.CommandFilter, _ error) {
	q = fleet.ListSessionSummariesRequest{Host: f.Host, User: f.User, Operator: f.Operator, OrPerson: f.Operator != ""}
	if f.Emergency {
		if f.Operator != "" {
			return q, nil, operator.Usagef("--emergency cannot be used with --operator")
		}
		q.Operator = fleet.RootOperator // the root key opens only emergency sessions
	}

	// A date without a time includes that whole day.
	const startOfDay, endOfDay = false, true
	if f.Since != "" {
		since, err := operator.ParseWhen("since", f.Since, now, startOfDay)
		if err != nil {
			return q, nil, err
		}
		q.Since = summaryBound(since)
		filters = append(filters, ssm.CommandFilter{Key: invokedAfter, Value: since.UTC().Format(time.RFC3339)})
	}
	if f.Until != "" {
		until, err := operator.ParseWhen("until", f.Until, now, endOfDay)
		if err != nil {
			return q, nil, err
		}
		q.Until = summaryBound(until)
		filters = append(filters, ssm.CommandFilter{Key: "InvokedBefore", Value: until.UTC().Format(time.RFC3339)})
	}

	if f.Operator != "" {
		filters = append(filters, ssm.CommandFilter{Key: ssm.PersonFilter, Value: f.Operator})
	}
	return q, filters, nil
}

// summaryBound converts a time to the start or end of a query for summaries, in Unix seconds.
func summaryBound(at time.Time) fleet.Instant {
	const (
		earliest = 1       // zero would mean that there is no bound
		latest   = 1 << 32 // in the year 2106
	)
	return fleet.Instant(min(max(at.Unix(), earliest), latest))
}
