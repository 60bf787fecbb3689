package patchcmd

// This file exports which hosts lack which patches, and since when.

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/operator/patching"
	"fleet/node/spec/patchspec"
)

// patchRecords returns a heading, and a record for each patch that keeps a host from being compliant.
// A host without such a patch gets one record, so that an unknown host cannot pass for a patched one.
func patchRecords(set *patching.Set) [][]string {
	header := []string{
		"as_of", "host", "host_id", "status", "reason", "scanned",
		"patch", "state", "installed", "offered", "classification", "severity", "critical", "since", "age_days", "advisories",
	}

	rows := [][]string{header}
	asOf := set.AsOf()
	for _, h := range set.Sorted() {
		var patches []patchspec.Patch
		scanned := ""
		if h.Report != nil {
			patches = patching.Offending(h.Report)
			scanned = h.Report.Ended.Format(time.RFC3339)
		}

		host := []string{asOf.UTC().Format(time.RFC3339), h.Name, string(h.InstanceId), h.Verdict(), h.Explain(), scanned}
		if len(patches) == 0 {
			rows = append(rows, append(host, make([]string, len(header)-len(host))...))
		}
		for _, one := range patches {
			rows = append(rows, slices.Concat(host, patchCells(one, asOf)))
		}
	}
	return rows
}

// patchCells returns the CSV cells from "patch" on.
func patchCells(p patchspec.Patch, asOf time.Time) []string {
	since, ageDays := "", ""
	if !p.Since.IsZero() {
		since = p.Since.UTC().Format(time.DateOnly)
		ageDays = strconv.Itoa(max(0, int(asOf.Sub(p.Since).Hours()/24)))
	}
	return []string{
		p.Name, string(p.State), p.Version, strings.TrimSpace(p.Replacement + " " + p.Offered),
		p.Classification, p.Severity, strconv.FormatBool(p.Critical()), since, ageDays, strings.Join(p.IDs, " "),
	}
}
