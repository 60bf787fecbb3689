package cli

import (
	"encoding/csv"
	"strconv"
	"strings"
	"time"

	"fleet/node/feature/patch"
	"fleet/node/operator/patching"
)

// This file exports the patch state of hosts for auditors.

// writeCSV writes one record per host. Counts that are not known are empty.
func (p *patchView) writeCSV() error {
	header := []string{
		"as_of", "host", "host_id", "status", "reason", "patch_group", "system", "baseline", "scanned", "scan_age_hours", "missing", "failed", "critical",
		"patches", "pending_updates", "security_waiting", "security_rejected", "security_pinned", "security_not_approved",
	}
	rows, asOf := [][]string{header}, p.AsOf()
	for _, h := range p.Sorted() {
		row := []string{asOf.UTC().Format(time.RFC3339), h.Name, string(h.InstanceId), h.Verdict(), h.Explain(), h.PatchGroup}
		numbers := func(all ...int) {
			for _, n := range all {
				row = append(row, strconv.Itoa(n))
			}
		}
		if r := h.Report; r != nil && r.Product != "" {
			var names []string
			critical := 0
			for _, one := range patching.Offending(r) {
				if names = append(names, one.Name+"="+firstOf(one.Offered, one.Version)); one.Critical() {
					critical++
				}
			}
			row = append(row, r.Product, r.Baseline, r.Ended.Format(time.RFC3339))
			numbers(max(0, int(asOf.Sub(r.Ended).Hours())), r.Counts[patch.Missing], r.Counts[patch.Failed], critical)
			if row = append(row, strings.Join(names, " ")); !r.Legacy() {
				numbers(r.Pending, r.Security.Waiting, r.Security.Rejected, r.Security.Pinned, r.Security.Unapproved)
			}
		}
		rows = append(rows, append(row, make([]string, len(header)-len(row))...))
	}
	return writeRows(csv.NewWriter(p.out), rows)
}
