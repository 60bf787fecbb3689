package policy

// Limits on temporary access with a role.

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"fleet/node/fleet"
)

// longestDuration is the life of the longest lease.
const longestDuration = 90 * 24 * time.Hour

var (
	durationPattern = pattern(`^[1-9][0-9]{0,4}[smhd]$`)
	durationUnits   = map[byte]time.Duration{'s': time.Second, 'm': time.Minute, 'h': time.Hour, 'd': 24 * time.Hour}
)

// MaxDuration returns the limit of a role, or 0 if it has none.
func MaxDuration(t fleet.RoleTerms) time.Duration {
	if !durationPattern().MatchString(t.MaxDuration) {
		return 0
	}
	last := len(t.MaxDuration) - 1
	n, _ := strconv.Atoi(t.MaxDuration[:last]) // the pattern has checked it
	return time.Duration(n) * durationUnits[t.MaxDuration[last]]
}

// FormatDuration returns d in the form of MaxDuration, with the largest unit that is exact.
func FormatDuration(d time.Duration) string {
	for _, unit := range []byte("dhms") {
		if size := durationUnits[unit]; d%size == 0 {
			return fmt.Sprintf("%d%c", d/size, unit)
		}
	}
	return d.String()
}

func checkTerms(t fleet.RoleTerms) error {
	if t.MaxDuration == "" {
		return nil
	}
	if d := MaxDuration(t); d == 0 || d > longestDuration {
		return fmt.Errorf("invalid MaxDuration %.40q: expected a duration such as 30m, 2h or 7d, of at most 90 days", t.MaxDuration)
	}
	return nil
}

// Cap returns the shortest MaxDuration among the roles that o can use without approval, and that
// role. It is 0 if there is none.
func Cap(o *fleet.Operator) (limit time.Duration, role string) {
	for _, held := range o.Held {
		d := MaxDuration(held.RoleTerms)
		if d == 0 || held.Approvers != nil {
			continue
		}
		if limit == 0 || d < limit {
			limit, role = d, held.Name
		}
	}
	return limit, role
}

// KillsAtExpiry reports whether a role that o can use without approval has KillAtExpiry.
func KillsAtExpiry(o *fleet.Operator) bool {
	return slices.ContainsFunc(o.Held, func(held fleet.HeldRole) bool { return held.KillAtExpiry && held.Approvers == nil })
}
