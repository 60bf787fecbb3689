package patch

import (
	"cmp"
	"context"
	"encoding/json"
	"strings"

	"fleet/node/inventory"
)

// This file tells in the host's inventory what its last scan or installation found.

type (
	summary    struct{ *Part } // AWS:PatchSummary
	compliance struct{ *Part } // AWS:PatchCompliance
)

func (summary) Type() string    { return "AWS:PatchSummary" }
func (compliance) Type() string { return "AWS:PatchCompliance" }

// listed parts what is a list in a report and one text in the inventory.
const listed = "; "

// Questions to the inventory that answer with reports, without their patches, and with
// patches, each behind the ID of its host.
const (
	AskReports = `SELECT node_id, json_object('Operation', OperationType, 'Command', ExecutionId, 'Product', Product, 'Baseline', BaselineId,
'Started', strftime('%Y-%m-%dT%H:%M:%SZ', OperationStartTime), 'Ended', strftime('%Y-%m-%dT%H:%M:%SZ', OperationEndTime),
'Counts', json_object('Installed', InstalledCount, 'InstalledOther', InstalledOtherCount, 'InstalledPendingReboot', InstalledPendingRebootCount,
'InstalledRejected', InstalledRejectedCount, 'NotApplicable', NotApplicableCount, 'Missing', MissingCount, 'Failed', FailedCount),
'Reboot', json_array(NeedsReboot), 'Merge', json_array(ToMerge), 'Stopped', json_array(Stopped), 'Notes', json_array(Notes),
'Drained', Drained, 'Error', Problem) FROM patch_summary`
	AskPatches = `SELECT node_id, json_object('Name', Title, 'Version', Version, 'Offered', nullif(substr(KBId, length(Title) + 2), Version), 'State', State,
'Classification', Classification, 'Severity', Severity, 'Level', Level, 'Reason', Reason, 'IDs', json_array(IDs),
'Since', strftime('%Y-%m-%dT%H:%M:%SZ', Since), 'InstalledTime', strftime('%Y-%m-%dT%H:%M:%SZ', InstalledTime)) FROM patch`

	// AskFirstSeen answers since when the fleet knows versions of what waits for its day
	// somewhere: since one was offered to a host, or installed there.
	AskFirstSeen = `WITH waits AS (SELECT DISTINCT Title, rtrim(rtrim(Title, replace(Title, '.', '')), '.') AS Name FROM patch WHERE Reason LIKE '` + waits + `%')
SELECT Title || ' ' || Version || ' ' || strftime('%Y-%m-%dT%H:%M:%SZ', min(Seen)) FROM (
SELECT Title, substr(KBId, length(Title) + 2) AS Version, Since AS Seen FROM patch WHERE Title IN (SELECT Title FROM waits) AND Since IS NOT NULL
UNION ALL SELECT Title, FullVersion, InstalledTime FROM waits JOIN application USING (Name) WHERE Title = Name || '.' || Architecture AND InstalledTime IS NOT NULL
) GROUP BY Title, Version ORDER BY min(Seen) DESC LIMIT 1000`
)

// Told reads an answer to AskReports.
func Told(text string) (*Report, error) {
	r := new(Report)
	err := json.Unmarshal([]byte(text), r)
	for _, l := range []*[]string{&r.Reboot, &r.Merge, &r.Stopped} {
		*l = apart(*l, listed)
	}
	r.Notes = apart(r.Notes, "\n") // the errors of a package manager are parted as lists are
	return r, err
}

// Tell adds an answer to AskPatches.
func (r *Report) Tell(text string) error {
	var p Patch
	err := json.Unmarshal([]byte(text), &p)
	p.IDs = apart(p.IDs, ",")
	r.Patches = append(r.Patches, p)
	return err
}

func apart(one []string, by string) []string {
	if len(one) == 0 || one[0] == "" {
		return nil
	}
	return strings.Split(one[0], by)
}

// last is the newest report; nil where the host never looked.
func (p *Part) last() (*Saved, error) {
	s, err := Load(p.dir())
	if err != nil || s.Last == nil {
		return nil, err
	}
	return s, nil
}

func (p summary) Collect(context.Context) (inventory.Content, error) {
	s, err := p.last()
	if err != nil || s == nil {
		return inventory.Rows([]inventory.PatchSummary{}), err
	}
	return inventory.Rows([]inventory.PatchSummary{s.summary()}), nil
}

func (s *Saved) summary() inventory.PatchSummary {
	r := s.Last
	count := func(state State) inventory.Number { return inventory.N(r.Counts[state]) }
	row := inventory.PatchSummary{
		BaselineId: r.Baseline, OperationType: r.Operation, OperationStartTime: r.Started, OperationEndTime: r.Ended, ExecutionId: r.Command,
		InstalledCount: count(Installed), InstalledOtherCount: count(InstalledOther), InstalledPendingRebootCount: count(PendingReboot),
		InstalledRejectedCount: count(InstalledRejects), NotApplicableCount: count(NotApplicable), MissingCount: count(Missing), FailedCount: count(Failed),
		LastNoRebootInstallOperationTime: s.LastNoReboot,
	}
	critical, secure, other := 0, 0, 0
	for _, p := range r.Patches {
		switch {
		case p.State.Compliant():
			continue
		case p.Critical():
			critical++
		case p.Classification == security:
			secure++
		default:
			other++
		}
	}
	row.CriticalNonCompliantCount, row.SecurityNonCompliantCount, row.OtherNonCompliantCount = inventory.N(critical), inventory.N(secure), inventory.N(other)
	row.Product, row.Problem, row.Drained, row.Notes = r.Product, r.Error, r.Drained, strings.Join(r.Notes, listed)
	row.NeedsReboot, row.Stopped, row.ToMerge = strings.Join(r.Reboot, listed), strings.Join(r.Stopped, listed), strings.Join(r.Merge, listed)
	return row
}

func (p compliance) Collect(context.Context) (inventory.Content, error) {
	s, err := p.last()
	if err != nil || s == nil {
		return inventory.Rows([]inventory.Patch{}), err
	}
	rows := []inventory.Patch{}
	for _, one := range s.Last.Patches {
		rows = append(rows, inventory.Patch{
			Title: one.Name, KBId: one.Name + ":" + cmp.Or(one.Offered, one.Version), Classification: one.Classification, Severity: one.Severity,
			State: string(one.State), InstalledTime: one.InstalledTime, Version: one.Version, Since: one.Since, Reason: one.Reason,
			Level: one.Level, IDs: strings.Join(one.IDs, ","),
		})
	}
	return inventory.Rows(rows), nil
}
