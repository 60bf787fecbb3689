package sessions

import (
	"context"
	"math"
	"slices"

	"fleet/node/feature/recordings"
	"fleet/node/fleet"
	"fleet/node/ssm"
)

// stillOpen selects the commands of sessions that have not ended.
var stillOpen = ssm.CommandFilter{Key: "ExecutionStage", Value: "Executing"}

// Active returns the open sessions in no particular order, without reading the history. Only
// emergency sessions include their summaries. The arguments are as for List, but q.Host is an ID.
func (r Reader) Active(ctx context.Context, q fleet.ListSessionSummariesRequest, filters []ssm.CommandFilter) ([]View, error) {
	all, err := r.commands(ctx, ssm.ListCommandsRequest{InstanceId: q.Host, Filters: append(slices.Clip(filters), stillOpen)}, q.User, math.MaxInt)
	if err != nil {
		return nil, err
	}
	if q.Operator == "" || q.Operator == recordings.RootOperator {
		// No session lasts longer than a day. Search two days to allow for clock skew.
		q.Operator, q.Since = recordings.RootOperator, max(q.Since, fleet.InstantOf(r.Now().AddDate(0, 0, -2).UnixNano()))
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
