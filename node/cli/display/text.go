package display

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator"
)

// StatusText returns details, or status if details is empty.
func StatusText(status, details string) string { return cmp.Or(details, status) }

// Truncate shortens s to at most n characters, including a final "...".
func Truncate(s string, n int) string {
	r := []rune(s)
	if len(r) <= n {
		return s
	}
	return string(r[:n-3]) + "..."
}

// FirstLine returns the first line of s that is not blank.
func FirstLine(s string) string {
	line, _, _ := strings.Cut(strings.TrimSpace(s), "\n")
	return line
}

// RoleText returns a host's role, or "leader".
func RoleText(role string, leader bool) string {
	if leader {
		return "leader"
	}
	return role
}

// ReachText describes how the voters connect to a host.
func ReachText(reach, via string) string {
	if reach == fleet.ReachRelayed {
		return strings.TrimSpace(reach + " " + via)
	}
	return reach
}

// LabelText formats labels as KEY=VALUE, sorted by key.
func LabelText(labels map[string]string) string {
	all := operator.Map(slices.Sorted(maps.Keys(labels)), func(k string) string { return k + "=" + labels[k] })
	return strings.Join(all, " ")
}

// Until formats the time remaining until at.
func Until(now time.Time, at fleet.Instant) string {
	d := time.Unix(0, at.Nanos()).Sub(now)
	if d <= 0 {
		return "expired"
	}
	return "in " + Short(d)
}

// UntilInYears is like Until for a time that can be decades away.
func UntilInYears(now time.Time, at fleet.Instant) string {
	const year = 365 * 24 * time.Hour
	if years := int(time.Unix(0, at.Nanos()).Sub(now) / year); years >= 2 {
		return "in " + Count(years, "year")
	}
	return Until(now, at)
}

// JoinNonEmpty joins the parts that are not empty.
func JoinNonEmpty(separator string, parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), separator)
}

// ShortRunID returns the first eight characters of a run's ID.
func ShortRunID(r *fleet.ExecutionView) string { return fmt.Sprintf("%.8s", r.ExecutionId) }

// LastBackup returns the time of the newest successful backup, and how many voters report no problem.
func LastBackup(s fleet.BackupScheduleView) (last fleet.Instant, healthy string) {
	n := 0
	for _, v := range s.Voters {
		last = max(last, v.Last)
		if v.Problem == "" && v.Last != 0 { // the first backup may still be running, or hang
			n++
		}
	}
	return last, fmt.Sprintf("%d of %d voters", n, len(s.Voters))
}

// MaxHostList is the width, in columns, at which a list of hosts is cut.
const MaxHostList = 60

// ScriptCell shortens a script for a table, and hides the secrets in it.
func ScriptCell(script string) string { return Truncate(WithoutSecrets(script), MaxHostList) }

// Ago formats the time since at, to about two significant digits.
func Ago(now time.Time, at fleet.Instant) string {
	if at == 0 {
		return "never"
	}
	d := max(now.Sub(time.Unix(0, at.Nanos())), 0)
	return Short(d) + " ago"
}

// Size formats a number of bytes.
func Size(n uint64) string { return operator.Size(n) }

// Count formats a number and its noun, in the plural if needed.
func Count(n int, noun string) string { return operator.Count(n, noun) }

// Formats that the operator library also uses.
var (
	Short     = operator.Duration
	Date      = operator.Date
	TextWidth = operator.TextWidth
	CutWidth  = operator.CutWidth
)
