package associations

import (
	"context"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/targets"
	"fleet/node/operator/windows"
	"fleet/node/spec/association"
)

// Matching returns the hosts that a resolved association selects, as far as the caller can read them.
func Matching(ctx context.Context, api *client.Client, a *fleet.Association) []fleet.NodeView {
	nodes, _ := targets.Describe(ctx, api, fleet.DescribeNodesRequest{Brief: true}) // the result is only advice
	return windows.Matching(nodes, association.Rollout(a))
}

// Warnings names what is valid in an association, but is unlikely to work as intended.
func Warnings(ctx context.Context, api *client.Client, a *fleet.Association, now time.Time) (warnings []fleet.Warning) {
	if strings.Contains(a.Script, "{{ssm") {
		warnings = append(warnings, fleet.Warning{Message: "a script does not resolve {{ssm:NAME}}", Remedy: "use a document instead: fleet document put --help"})
	}
	if a.ScheduleTimezone == "" && strings.HasPrefix(strings.ToLower(a.Schedule), "cron") {
		warnings = append(warnings, fleet.Warning{Message: "the schedule has no time zone, so it is in UTC", Remedy: "set one with --timezone, or ScheduleTimezone in a file"})
	}
	return warnings
}
