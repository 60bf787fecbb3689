package cli

import (
	"encoding/csv"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/feature/patch"
	"fleet/node/operator/patching"
	"fleet/node/operator/query"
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

// patchStanding is the patch state of all hosts as a compliance rule. No stored rule can
// have its name. As with any rule, a finding counts even if the data is old or incomplete.
func (e *env) patchStanding(c *cli.Context, api *client.Client) (*standing, error) {
	const name, title, severity = "fleet:patches", "Hosts have the patches that their baseline approves", "HIGH"
	if _, err := durationFlag(c, "max-age"); err != nil {
		return nil, err
	}
	p := e.viewPatches(c, api, nil)
	if err := p.HostsOfTheDay(c.Context, api, true); err != nil {
		return nil, err
	}
	if err := p.load(); query.Rejected(err) {
		s := newStanding(name, title, severity, nil)
		return s, s.fail(c, api, err)
	} else if err != nil {
		return nil, err
	}
	var verdicts []hostVerdict
	for _, h := range p.Hosts {
		v := hostVerdict{ID: h.InstanceId, Name: h.Name, Status: h.Verdict(), Reason: h.Explain()}
		if r := h.Report; r != nil {
			if v.Captured = r.Ended; r.Baseline != "" {
				v.Reason = strings.TrimPrefix(v.Reason+"; baseline "+r.Baseline, "; ")
			}
			if r.Legacy() && v.Status == verdictCompliant { // it never checked its evidence
				v.Status = verdictUnknown
			}
			for _, one := range patching.Offending(r) {
				v.Status, v.Rows = verdictNonCompliant, append(v.Rows, map[string]any{
					"Package": one.Name, "Installed": one.Version, "Offered": strings.TrimSpace(one.Replacement + " " + one.Offered), "State": one.State,
					"Classification": one.Classification, "Severity": one.Severity, "IDs": strings.Join(one.IDs, ","), "Reason": one.Reason,
				})
			}
		}
		verdicts = append(verdicts, v)
	}
	return newStanding(name, title, severity, verdicts), nil
}
