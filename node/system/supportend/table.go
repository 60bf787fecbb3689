package supportend

import (
	"fmt"
	"strings"
	"time"

	"fleet/node/spec/patchspec"
)

// A table lists releases with their ends of support. The first row that matches applies.
type table []row

type row struct {
	id      string    // as in os-release, or wildcard
	version string    // likewise; "9" also covers "9.4"
	end     time.Time // zero for noDate
}

const (
	wildcard = "*"
	noDate   = "none" // turns the warning off
)

// parseTable reads lines such as "debian 12 2028-06-30". A "#" starts a comment.
func parseTable(text string) (table, error) {
	var rows table
	for i, line := range strings.Split(text, "\n") {
		line, _, _ = strings.Cut(line, "#")
		fields := strings.Fields(line)
		if len(fields) == 0 {
			continue
		}
		if len(fields) != 3 {
			return nil, fmt.Errorf("line %d: expected ID VERSION DATE", i+1)
		}

		// Values that are copied from os-release often have its quotes.
		for j, field := range fields {
			fields[j] = strings.Trim(field, `"'`)
		}

		r := row{id: fields[0], version: fields[1]}
		if date := fields[2]; !strings.EqualFold(date, noDate) {
			end, err := time.Parse(time.DateOnly, date)
			if err != nil {
				return nil, fmt.Errorf("line %d: expected a date as YYYY-MM-DD, or %s", i+1, noDate)
			}
			r.end = end
		}
		rows = append(rows, r)
	}
	return rows, nil
}

func (t table) lookUp(release patchspec.OSRelease) (end time.Time, found bool) {
	version := release["VERSION_ID"]
	majorVersion, _, _ := strings.Cut(version, ".")

	for _, r := range t {
		idMatches := r.id == wildcard || strings.EqualFold(r.id, release["ID"])
		versionMatches := r.version == wildcard || r.version == version || r.version == majorVersion
		if idMatches && versionMatches {
			return r.end, true
		}
	}
	return time.Time{}, false
}
