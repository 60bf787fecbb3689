package association

import (
	"reflect"

	"fleet/node/fleet"
)

// OnlyRedescribed reports whether an edit changes only the description or severity of an association
// that does not recur. Such an edit must not repeat a job that may be unsafe to run twice. In
// fleet.ModeSSM, every edit runs it, as in SSM.
func OnlyRedescribed(before, after *fleet.Association) bool {
	if ScheduleOf(after).Recurs() || FollowsSSM(after) {
		return false
	}

	redescribed := *before
	redescribed.Description = after.Description
	redescribed.ComplianceSeverity = after.ComplianceSeverity
	return !reflect.DeepEqual(before, after) && reflect.DeepEqual(&redescribed, after)
}
