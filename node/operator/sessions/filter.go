package sessions

import (
	"time"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/ssm"
)

// A Filter holds the flags of "fleet session ls". All fields are optional.
type Filter struct {
	Host, User, Operator string
	Since, Until         string // see operator.ParseWhen
	Emergency            bool
}

// Query returns the arguments of Reader.List.
func (f Filter) Query(now time.Time) (q fleet.ListSessionSummariesRequest, filters []ssm.CommandFilter, _ error) {
	q = fleet.ListSessionSummariesRequest{Host: f.Host, User: f.User, Operator: f.Operator, OrPerson: f.Operator != ""}
	if f.Emergency {
		if f.Operator != "" {
			return q, nil, operator.Usagef("--emergency cannot be used with --operator")
		}
		q.Operator = fleet.RootOperator
	}

	bounds := []struct {
		flag, text, key string
		to              *fleet.Instant
	}{
		{flag: "since", text: f.Since, key: "InvokedAfter", to: &q.Since},
		{flag: "until", text: f.Until, key: "InvokedBefore", to: &q.Until},
	}
	for _, bound := range bounds {
		if bound.text == "" {
			continue
		}
		at, err := operator.ParseWhen(bound.flag, bound.text, now, bound.flag == "until")
		if err != nil {
			return q, nil, err
		}

		// An instant of zero would mean that there is no bound.
		*bound.to = fleet.Instant(min(max(at.Unix(), 1), 1<<32))
		filters = append(filters, ssm.CommandFilter{Key: bound.key, Value: at.UTC().Format(time.RFC3339)})
	}

	if f.Operator != "" {
		filters = append(filters, ssm.CommandFilter{Key: ssm.PersonFilter, Value: f.Operator})
	}
	return q, filters, nil
}
