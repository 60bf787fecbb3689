package access

import (
	"context"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
)

// ParseAt reads the period of a review at one date or time. A date is that whole day.
func ParseAt(text string, now time.Time) (p fleet.AuditPeriod, err error) {
	const startOfDay, endOfDay = false, true
	p.Since, err = operator.ParseWhen("at", text, now, startOfDay)
	if err != nil {
		return p, err
	}
	p.Until, err = operator.ParseWhen("at", text, now, endOfDay)
	if err != nil {
		return p, err
	}

	if p.Until.Equal(p.Since) {
		p.Until = p.Since.Add(time.Millisecond) // the precision of the audit trail
	}
	return p, nil
}

// WhoDuring calls each with every way in which someone could reach a host at some time in a period. The
// result says which history is missing: the rows are certain only if it has no gaps.
func WhoDuring(ctx context.Context, api *client.Client, req fleet.ListPastAccessRequest,
	each func(fleet.HostAccess)) (*fleet.ListPastAccessResult, error) {
	all := new(fleet.ListPastAccessResult)
	for _, batch := range hostBatches(req.Nodes) {
		req.Nodes = batch
		result, err := api.ListPastAccess(ctx, req, each)
		if err != nil {
			return nil, err
		}

		all.Period = result.Period
		all.Hosts += result.Hosts
		all.Notes = append(all.Notes, result.Notes...)
		for _, gap := range result.Gaps {
			if !slices.Contains(all.Gaps, gap) {
				all.Gaps = append(all.Gaps, gap)
			}
		}
	}
	return all, nil
}

// PastWays is like Ways, for a past period.
func PastWays(ctx context.Context, api *client.Client, req fleet.ListPastAccessRequest) ([]Way, *fleet.ListPastAccessResult, error) {
	var ways wayList
	result, err := WhoDuring(ctx, api, req, ways.add)
	return ways.sorted(), result, err
}

// PastRecords is like WhoRecords, with the further columns of a past period.
func PastRecords(all []fleet.HostAccess) [][]string {
	records := WhoRecords(all)
	records[0] = append(records[0], "from", "user")
	for i := range all {
		records[i+1] = append(records[i+1], utcText(all[i].From), all[i].User)
	}
	return records
}
