package upgradecheck

import (
	"context"
	"fmt"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
)

// checkOutputUploads lists the notifications that upload all output, but whose owner can read none
// of it, because Read no longer includes output.
func checkOutputUploads(ctx context.Context, api *client.Client, r *Report) error {
	all, err := api.Notifications(ctx, "")
	if err != nil {
		return err
	}

	for _, n := range all {
		if n.S3 == nil || !n.S3.Output {
			continue
		}
		reads, err := readsSomeOutput(ctx, api, n.Owner)
		if err != nil {
			r.addGap("notification "+n.Name, err.Error(), "")
			continue
		}
		if !reads {
			r.Stops = append(r.Stops, Stop{
				Type:   "notification",
				Name:   n.Name,
				Reason: fmt.Sprintf("it uploads output, which its owner %s will not be allowed to read", n.Owner),
				Remedy: fmt.Sprintf("give %s the role auditor, or remove --s3-output from the notification", n.Owner),
			})
		}
	}
	return nil
}

func readsSomeOutput(ctx context.Context, api *client.Client, owner fleet.OperatorName) (bool, error) {
	for _, operation := range []string{policy.SendCommand, policy.ReplaySession} {
		var result fleet.CheckAccessResult
		err := ops.CheckAccess.Call(ctx, api, fleet.CheckAccessRequest{Operator: string(owner), Operation: operation}, &result)
		if err != nil || result.Allowed {
			return result.Allowed, err
		}
	}
	return false, nil
}
