package patch

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"fleet/node/feature/inventory"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgtool"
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

// loadSaved returns the saved state, or nil if the host has never been scanned.
func (p *Part) loadSaved() (*Saved, error) {
	s, err := Load(p.dir())
	if err != nil {
		return nil, err
	}
	if s.Last == nil {
		return nil, nil
	}
	return s, nil
}

func (p summary) Collect(ctx context.Context) (inventoryspec.Content, error) {
	s, err := p.loadSaved()
	if err != nil || s == nil {
		return inventoryspec.Rows([]inventoryspec.PatchSummary{}), err
	}

	p.watch.tools.Windows = pkgtool.ThisWindows()
	s.Last.Stale = p.watch.staleReason(ctx, s, inventory.PackagesStamp(p.watch.tools.Path("/")), time.Now())
	return inventoryspec.Rows([]inventoryspec.PatchSummary{s.summary()}), nil
}

func (s *Saved) summary() inventoryspec.PatchSummary {
	r := s.Last
	count := func(state patchspec.State) inventoryspec.Number { return inventoryspec.N(r.Counts[state]) }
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

		InstalledCount:              count(patchspec.Installed),
		InstalledOtherCount:         count(patchspec.InstalledOther),
		InstalledPendingRebootCount: count(patchspec.PendingReboot),
		InstalledRejectedCount:      count(patchspec.InstalledRejects),
		NotApplicableCount:          count(patchspec.NotApplicable),
		MissingCount:                count(patchspec.Missing),
		FailedCount:                 count(patchspec.Failed),

		// A query that reads only Problem must not call the host compliant.
		Problem: cmp.Or(r.Error, r.Doubt(), r.ServicesProblem()),
		Unknown: r.Unknown,
		Stale:   r.Stale,
		Drained: r.Drained,

		ReleaseSuite: r.ReleaseSuite,
		NeedsReboot:  strings.Join(r.Reboot, patchspec.ListSeparator),
		NeedsRestart: strings.Join(r.Restart, patchspec.ListSeparator),
		Stopped:      strings.Join(r.Stopped, patchspec.ListSeparator),
		ToMerge:      strings.Join(r.Merge, patchspec.ListSeparator),
		Notes:        strings.Join(r.Notes, patchspec.ListSeparator),
		Snaps:        strings.Join(r.Snaps, patchspec.ListSeparator),

		StoppedTime:        r.StoppedTime,
		StoppedExecutionId: r.StoppedBy,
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
		row.SnapshotRequested = r.Snapshot.Requested
	}
	countNonCompliant(r, &row)
	return row
}

// countNonCompliant fills in the row's NonCompliant columns. A patch can count as both critical and security.
func countNonCompliant(r *patchspec.Report, row *inventoryspec.PatchSummary) {
	var critical, secure, other int
	for _, p := range r.Patches {
		if p.State.Compliant() {
			continue
		}
		row.NonCompliantSeverity = patchspec.HigherLevel(row.NonCompliantSeverity, cmp.Or(p.Level, "UNSPECIFIED"))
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

func (c compliance) Collect(context.Context) (inventoryspec.Content, error) {
	s, err := c.loadSaved()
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
	for _, c := range slices.Concat(s.Changes, s.Outside) {
		if c.Incomplete() && c.Command != "" { // only a run records a reboot
			continue
		}
		if c.Action == "" {
			c.Reason = cmp.Or(c.Reason, "recorded by an older release, which omitted dependencies and removals")
		}

		name, arch := patchspec.SplitID(c.Name)
		rows = append(rows, inventoryspec.PatchChange{
			Time:         c.At,
			Name:         name,
			Architecture: arch,
			Action:       cmp.Or(c.Action, patchspec.Upgrade),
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
