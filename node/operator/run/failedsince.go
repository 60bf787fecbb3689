package run

import (
	"cmp"
	"context"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/protocol/sessionwire"
	"fleet/node/ssm"
)

// FailedSince returns the commands that were sent after a time and have failed or timed out,
// newest first and without sessions. more reports that there may be others.
func FailedSince(ctx context.Context, api *client.Client, since time.Time) (failed []ssm.Command, more bool, _ error) {
	for _, status := range []string{"Failed", "TimedOut"} {
		filters := []ssm.CommandFilter{
			{Key: "Status", Value: status},
			{Key: "InvokedAfter", Value: since.UTC().Format(time.RFC3339)},
		}
		found, err := Newest(ctx, api, ssm.ListCommandsRequest{Filters: filters}, commandsPage+1)
		if err != nil {
			return nil, false, err
		}
		failed = append(failed, found.Commands...)
		more = more || len(found.Commands) > commandsPage
	}

	slices.SortStableFunc(failed, func(a, b ssm.Command) int { return cmp.Compare(b.RequestedDateTime, a.RequestedDateTime) })
	failed = slices.DeleteFunc(failed, func(c ssm.Command) bool { return c.DocumentName == sessionwire.Document })
	return failed, more, nil
}
