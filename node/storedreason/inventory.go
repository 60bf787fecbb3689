package storedreason

// Some texts in inventory reports start with a token that stands for a code. Voters keep reports for
// months, and users query them with SQL, so current hosts write the same tokens.

import (
	"strings"
	"time"
)

// The tokens.
const (
	DrainedPrefix       = "still drained: "                      // in the column association.Reason
	NewlyApprovedPrefix = "a waiting update became approved on " // in the column patch_summary.Stale
	UnsupportedPrefix   = "not supported on this host"           // in the problem of a report's part
	RejectedPrefix      = "rejected"                             // in the reason of a patch
	ApprovedFromPrefix  = "approved from "                       // the same
)

// IsDrained reports whether the reason of an association says that it has left the host out of service.
func IsDrained(reason string) bool { return strings.HasPrefix(reason, DrainedPrefix) }

// IsNewlyApproved reports whether a patch scan is stale only because an approval date has passed.
func IsNewlyApproved(stale string) bool {
	return matchPrefix(NewlyApprovedPrefix, "stale: "+NewlyApprovedPrefix)(stale)
}

// IsUnsupported reports whether the problem of a part says that this kind of host cannot collect it.
func IsUnsupported(problem string) bool { return strings.HasPrefix(problem, UnsupportedPrefix) }

// IsRejected reports whether the reason of a patch says that the baseline rejects it.
func IsRejected(reason string) bool { return strings.HasPrefix(reason, RejectedPrefix) }

// ApprovalDay returns the day in the reason of a patch that awaits it, as in "approved from 2027-01-05 on".
func ApprovalDay(reason string) (day time.Time, pending bool) {
	day, err := time.Parse(ApprovedFromPrefix+time.DateOnly+" on", reason)
	return day, err == nil
}
