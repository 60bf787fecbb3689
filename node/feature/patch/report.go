package patch

import (
	"cmp"
	"context"
	"strconv"
	"strings"
	"time"

	"fleet/node/feature/inventory"
	"fleet/node/spec/inventoryspec"
)

// This file reports the result of the last scan or installation in the host's inventory.

type (
	summary struct { // AWS:PatchSummary
		*Part
		watch *packageWatch
	}
	changes    struct{ *Part } // Fleet:PatchChange
	compliance struct{ *Part } // AWS:PatchCompliance
)

func (summary) Type() string    { return "AWS:PatchSummary" }
func (changes) Type() string    { return "Fleet:PatchChange" }
func (compliance) Type() string { return "AWS:PatchCompliance" }

// ListSeparator joins the items of a report's list into one inventory value.
const ListSeparator = "; "

// AskFirstSeen is a query about the packages that await their approval date on some host. For
// each version, it returns when any host was first offered it or installed it.
//
// A Title is "name.arch", and the nested rtrim calls cut off the architecture. A KBId is "Title:version".
const AskFirstSeen = `WITH waits AS (SELECT DISTINCT Title, rtrim(rtrim(Title, replace(Title, '.', '')), '.') AS Name FROM patch WHERE Reason LIKE '` + ApprovedFromPrefix + `%')
SELECT Title || ' ' || Version || ' ' || strftime('%Y-%m-%dT%H:%M:%SZ', min(Seen)) FROM (
SELECT Title, substr(KBId, length(Title) + 2) AS Version, Since AS Seen FROM patch WHERE Title IN (SELECT Title FROM waits) AND Since IS NOT NULL
UNION ALL SELECT Title, FullVersion, InstalledTime FROM waits JOIN application USING (Name) WHERE Title = Name || '.' || Architecture AND InstalledTime IS NOT NULL
) GROUP BY Title, Version ORDER BY min(Seen) DESC LIMIT 1000`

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
		Notes:        row.list("Notes", "\n"), // not split at listSeparator, which a note may contain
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

	if row["Snapshot"] != "" {
		r.Snapshot = &SnapshotUsed{Name: row["Snapshot"], Created: row.time("SnapshotTime")}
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

// last returns the saved state, or nil if the host has never been scanned.
func (p *Part) last() (*Saved, error) {
	s, err := Load(p.dir())
	if err != nil || s.Last == nil {
		return nil, err
	}
	return s, nil
}

func (p summary) Collect(ctx context.Context) (inventoryspec.Content, error) {
	s, err := p.last()
	if err != nil || s == nil {
		return inventoryspec.Rows([]inventoryspec.PatchSummary{}), err
	}

	p.watch.tools.Windows = ThisWindows()
	s.Last.Stale = p.watch.stale(ctx, s, inventory.PackagesStamp(p.watch.tools.Path("/")), time.Now())
	return inventoryspec.Rows([]inventoryspec.PatchSummary{s.summary()}), nil
}

func (s *Saved) summary() inventoryspec.PatchSummary {
	r := s.Last
	count := func(state State) inventoryspec.Number { return inventoryspec.N(r.Counts[state]) }
	row := inventoryspec.PatchSummary{
		Product:             r.Product,
		BaselineId:          r.Baseline,
		OperationType:       r.Operation,
		OperationStartTime:  r.Started,
		OperationEndTime:    r.Ended,
		ExecutionId:         r.Command,
		RebootOption:        r.RebootOption,
		InstallOverrideList: strings.Join(r.Only, ","),

		LastNoRebootInstallOperationTime: s.LastNoReboot,

		InstalledCount:              count(Installed),
		InstalledOtherCount:         count(InstalledOther),
		InstalledPendingRebootCount: count(PendingReboot),
		InstalledRejectedCount:      count(InstalledRejects),
		NotApplicableCount:          count(NotApplicable),
		MissingCount:                count(Missing),
		FailedCount:                 count(Failed),

		// Older clients and voters know only Problem, and must not call the host compliant.
		Problem: cmp.Or(r.Error, r.Doubt()),
		Unknown: r.Unknown,
		Stale:   r.Stale,
		Drained: r.Drained,

		NeedsReboot:  strings.Join(r.Reboot, ListSeparator),
		NeedsRestart: strings.Join(r.Restart, ListSeparator),
		Stopped:      strings.Join(r.Stopped, ListSeparator),
		ToMerge:      strings.Join(r.Merge, ListSeparator),
		Notes:        strings.Join(r.Notes, ListSeparator),
	}

	// An older report lacks these counts, which must not appear as zero.
	if !r.Legacy() {
		row.ScanFormat = inventoryspec.N(r.Format)
		row.PendingCount = inventoryspec.N(r.Pending)
		row.SecurityWaitingCount = inventoryspec.N(r.Security.Waiting)
		row.SecurityRejectedCount = inventoryspec.N(r.Security.Rejected)
		row.SecurityPinnedCount = inventoryspec.N(r.Security.Pinned)
		row.SecurityUnapprovedCount = inventoryspec.N(r.Security.Unapproved)
	}
	if r.Snapshot != nil {
		row.Snapshot = r.Snapshot.Name
		row.SnapshotTime = r.Snapshot.Created
	}
	countNonCompliant(r, &row)
	return row
}

// countNonCompliant fills in the row's NonCompliant columns. A patch can count as both critical and security.
func countNonCompliant(r *Report, row *inventoryspec.PatchSummary) {
	var critical, secure, other int
	for _, p := range r.Patches {
		if p.State.Compliant() {
			continue
		}
		row.NonCompliantSeverity = HigherLevel(row.NonCompliantSeverity, cmp.Or(p.Level, "UNSPECIFIED"))
		if p.Critical() {
			critical++
		}
		if p.Security() {
			secure++
		} else if !p.Critical() {
			other++
		}
	}

	row.CriticalNonCompliantCount = inventoryspec.N(critical)
	row.SecurityNonCompliantCount = inventoryspec.N(secure)
	row.OtherNonCompliantCount = inventoryspec.N(other)
}

func (p compliance) Collect(context.Context) (inventoryspec.Content, error) {
	s, err := p.last()
	if err != nil || s == nil {
		return inventoryspec.Rows([]inventoryspec.Patch{}), err
	}

	rows := []inventoryspec.Patch{}
	for _, one := range s.Last.Patches {
		rows = append(rows, inventoryspec.Patch{
			Title:          one.Name,
			KBId:           one.Name + ":" + cmp.Or(one.Offered, one.Version),
			Classification: one.Classification,
			Severity:       one.Severity,
			State:          string(one.State),
			InstalledTime:  one.InstalledTime,
			Version:        one.Version,
			Since:          one.Since,
			Reason:         one.Reason,
			Level:          one.Level,
			IDs:            strings.Join(one.IDs, ","),
			Repository:     one.Repository,
			Replacement:    one.Replacement,
		})
	}
	return inventoryspec.Rows(rows), nil
}

func (p changes) Collect(context.Context) (inventoryspec.Content, error) {
	s, err := Load(p.dir())
	if err != nil {
		return inventoryspec.Content{}, err
	}

	rows := []inventoryspec.PatchChange{}
	for _, c := range s.Changes {
		if c.Incomplete() {
			continue
		}
		if c.Action == "" {
			c.Reason = cmp.Or(c.Reason, "recorded by an older release, which omitted dependencies and removals")
		}

		name, arch := SplitID(c.Name)
		rows = append(rows, inventoryspec.PatchChange{
			Time:         c.At,
			Name:         name,
			Architecture: arch,
			Action:       cmp.Or(c.Action, Upgrade),
			OldVersion:   c.From,
			NewVersion:   c.To,
			Result:       c.Result(),
			Reason:       c.Reason,
			Reboot:       c.Reboot,
			ExecutionId:  c.Command,
			IDs:          strings.Join(c.IDs, ","),
		})
	}
	return inventoryspec.Rows(rows), nil
}

// Result is Success or Failed.
func (c *Change) Result() string {
	if c.State == Failed {
		return "Failed"
	}
	return "Success"
}
