package sessions

import (
	"context"
	"math"
	"slices"

	"fleet/node/fleet"
	"fleet/node/ssm"
)

// stillOpen selects the commands of sessions that have not ended.
var stillOpen = ssm.CommandFilter{Key: "ExecutionStage", Value: "Executing"}

// Active returns the open sessions in no particular order, without reading the history. Only
// emergency sessions include their summaries. The arguments are as for List, but q.Host is an ID.
func (r Reader) Active(ctx context.Context, q fleet.ListSessionSummariesRequest, filters []ssm.CommandFilter) ([]View, error) {
	req := ssm.ListCommandsRequest{InstanceId: q.Host, Filters: append(slices.Clip(filters), stillOpen)}
	all, err := r.listCommandSessions(ctx, req, q.User, math.MaxInt)
	if err != nil {
		return nil, err
	}

	if q.Operator == "" || q.Operator == fleet.RootOperator {
		// No session lasts longer than a day. Search two days to allow for clock skew.
		twoDaysAgo := fleet.InstantOf(r.Now().AddDate(0, 0, -2).UnixNano())
		q.Since = max(q.Since, twoDaysAgo)
		q.Operator = fleet.RootOperator

		emergencies, err := r.summaries(ctx, q, math.MaxInt)
		if err != nil {
			return nil, err
		}
		for _, m := range emergencies {
			all = append(all, viewOfSummary(m))
		}
	}

	return slices.DeleteFunc(all, func(v View) bool { return v.Ended != 0 }), nil
}
