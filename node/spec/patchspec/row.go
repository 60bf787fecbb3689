package patchspec

import (
	"strconv"
	"strings"
	"time"
)

// ListSeparator joins the items of a report's list into one inventory value.
const ListSeparator = "; "

// AskFirstSeen is a query about the packages that await their approval date on some host. For
// each version, it returns when any host was first offered it or installed it. If a version has no
// published date, a baseline's approval delay counts from that time.
//
// The query has three parts:
//
//  1. waits lists those packages. A Title is "name.arch". The inner rtrim removes all trailing
//     characters except a dot, and the outer one the dot: "libc6.amd64", "libc6.", "libc6".
//  2. The union lists when hosts were offered each version (table patch, whose KBId is
//     "Title:version"), and when they installed it (table application).
//  3. The outer SELECT formats the earliest time: "libc6.amd64 2.36-9 2026-12-01T09:00:00Z".
const AskFirstSeen = `WITH waits AS (
	SELECT DISTINCT
		Title,
		rtrim(rtrim(Title, replace(Title, '.', '')), '.') AS Name
	FROM patch
	WHERE Reason LIKE '` + ApprovedFromPrefix + `%'
)
SELECT Title || ' ' || Version || ' ' || strftime('%Y-%m-%dT%H:%M:%SZ', min(Seen))
FROM (
	SELECT Title, substr(KBId, length(Title) + 2) AS Version, Since AS Seen
	FROM patch
	WHERE Title IN (SELECT Title FROM waits) AND Since IS NOT NULL

	UNION ALL

	SELECT Title, FullVersion, InstalledTime
	FROM waits JOIN application USING (Name)
	WHERE Title = Name || '.' || Architecture AND InstalledTime IS NOT NULL
)
GROUP BY Title, Version
ORDER BY min(Seen) DESC
LIMIT 1000`

// Row is a row of an inventory table by column name. Columns that the host or the voter
// does not know are absent.
type Row map[string]string

func (row Row) number(column string) int {
	n, _ := strconv.Atoi(row[column]) //nolint:errcheck // absent is 0
	return n
}

func (row Row) time(column string) time.Time {
	t, _ := time.Parse(time.DateTime, row[column]) //nolint:errcheck // absent is the zero time
	return t
}

func (row Row) list(column, separator string) []string {
	if row[column] == "" {
		return nil
	}
	return strings.Split(row[column], separator)
}

// Report reads a row of patch_summary.
func (row Row) Report() *Report {
	r := &Report{
		Operation:    row["OperationType"],
		Command:      row["ExecutionId"],
		Product:      row["Product"],
		Baseline:     row["BaselineId"],
		Started:      row.time("OperationStartTime"),
		Ended:        row.time("OperationEndTime"),
		Counts:       map[State]int{},
		Reboot:       row.list("NeedsReboot", ListSeparator),
		Restart:      row.list("NeedsRestart", ListSeparator),
		Merge:        row.list("ToMerge", ListSeparator),
		Stopped:      row.list("Stopped", ListSeparator),
		StoppedTime:  row.time("StoppedTime"),
		StoppedBy:    row["StoppedExecutionId"],
		Snaps:        row.list("Snaps", ListSeparator),
		ReleaseSuite: row["ReleaseSuite"],
		Notes:        row.list("Notes", "\n"), // not split at ListSeparator, which a note may contain
		Drained:      row["Drained"],
		Error:        row["Problem"],
		Format:       row.number("ScanFormat"),
		Unknown:      row["Unknown"],
		Stale:        row["Stale"],
		Pending:      row.number("PendingCount"),
		RebootOption: row["RebootOption"],
		Only:         row.list("InstallOverrideList", ","),
		Security: Withheld{
			Waiting:    row.number("SecurityWaitingCount"),
			Rejected:   row.number("SecurityRejectedCount"),
			Pinned:     row.number("SecurityPinnedCount"),
			Unapproved: row.number("SecurityUnapprovedCount"),
		},
	}

	if r.Error == r.ServicesProblem() { // the host repeats Stopped there for older readers
		r.Error = ""
	}
	if row["Snapshot"] != "" {
		r.Snapshot = &SnapshotUsed{Name: row["Snapshot"], Created: row.time("SnapshotTime"), Requested: row["SnapshotRequested"]}
	}
	for _, s := range []State{Installed, InstalledOther, PendingReboot, InstalledRejects, NotApplicable, Missing, Failed} {
		r.Counts[s] = row.number(string(s) + "Count")
	}
	return r
}

// Patch reads a row of patch.
func (row Row) Patch() Patch {
	p := Patch{
		Name:           row["Title"],
		Version:        row["Version"],
		State:          State(row["State"]),
		Classification: row["Classification"],
		Severity:       row["Severity"],
		Level:          row["Level"],
		Reason:         row["Reason"],
		IDs:            row.list("IDs", ","),
		Since:          row.time("Since"),
		InstalledTime:  row.time("InstalledTime"),
		Repository:     row["Repository"],
		Replacement:    row["Replacement"],
	}

	// KBId has the offered version, or the installed one if there is no update.
	if version := strings.TrimPrefix(row["KBId"], p.Name+":"); version != p.Version || p.Replacement != "" {
		p.Offered = version
	}
	return p
}
