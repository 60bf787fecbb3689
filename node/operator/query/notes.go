package query

import (
	"fmt"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/operator"
)

// releaseInVersion matches a query that compares the version column with a value that includes
// a release. The column omits the release, so version < '3.0.17-1~deb12u2' would wrongly be
// true for 3.0.17-9.
var releaseInVersion = lazyregexp.New(`(?i)\bversion"?\s*(<|>|=|!=)=?\s*'[^']*-[0-9][^']*'`)

// Advice returns notes about mistakes that show in the text of a query.
func Advice(sql string) []string {
	if releaseInVersion.MatchString(sql) {
		return []string{"the version column omits the release (the part after the last dash): compare this value with FullVersion instead"}
	}
	return nil
}

// UnknownNotes returns a note that counts the hosts without current data and names the first few.
func UnknownNotes(a *fleet.QueryInventoryResult, now time.Time) []string {
	if len(a.Unknown) == 0 {
		return nil
	}

	const maxNamed = 5
	var some []string
	for _, u := range a.Unknown[:min(len(a.Unknown), maxNamed)] {
		why := "never reported"
		switch {
		case u.Problem != "":
			why = u.Problem
		case u.Reported != 0:
			age := max(now.Sub(time.Unix(0, u.Reported.Nanos())), 0)
			why = "last reported " + operator.Duration(age) + " ago"
		}
		some = append(some, fmt.Sprintf("%s (%s)", u.Name, why))
	}
	if len(a.Unknown) > len(some) {
		some = append(some, "...")
	}

	of := fmt.Sprintf("%d of %s: ", len(a.Unknown), operator.Count(a.Hosts, "host"))
	if a.Hosts == 1 {
		of = ""
	}
	return []string{"no current data for " + of + strings.Join(some, ", ")}
}
