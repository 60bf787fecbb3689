package cli

import (
	"encoding/csv"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/feature/patch"
)

// This file exports the patch state of hosts for auditors.

// explain is everything that qualifies a host's status, apart from its patches.
func (h *patchHost) explain() string {
	all := []string{h.doubt()}
	if r := h.Report; r != nil {
		all = append(all, r.Error, withheld(r.Security))
		for _, why := range r.Reboot {
			all = append(all, "needs a reboot: "+why)
		}
		for _, name := range r.Restart {
			all = append(all, "needs a restart: "+name)
		}
		if all = append(all, r.Notes...); r.Legacy() {
			all = append(all, legacyResult)
		}
	}
	return strings.Join(slices.DeleteFunc(slices.Compact(append(all, h.Warnings...)), func(s string) bool { return s == "" }), "; ")
}

// offending are the patches that make a host non-compliant.
func offending(r *patch.Report) []patch.Patch {
	return r.Of(patch.Missing, patch.Failed, patch.InstalledRejects, patch.PendingReboot)
}

// writeCSV writes one record per host. Counts that are not known are empty.
func (p *patching) writeCSV() error {
	header := []string{
		"as_of", "host", "host_id", "status", "reason", "patch_group", "system", "baseline", "scanned", "scan_age_hours", "missing", "failed", "critical",
		"patches", "pending_updates", "security_waiting", "security_rejected", "security_pinned", "security_not_approved",
	}
	rows, asOf := [][]string{header}, p.asOf()
	for _, h := range p.sorted() {
		row := []string{asOf.UTC().Format(time.RFC3339), h.Name, string(h.InstanceId), h.compliance(), h.explain(), h.PatchGroup}
		numbers := func(all ...int) {
			for _, n := range all {
				row = append(row, strconv.Itoa(n))
			}
		}
		if r := h.Report; r != nil && r.Product != "" {
			var names []string
			critical := 0
			for _, one := range offending(r) {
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
	p := &patching{env: e, c: c, api: api}
	if err := p.hostsOfTheDay(true); err != nil {
		return nil, err
	}
	if err := p.known(); invalidQuery(err) {
		s := newStanding(name, title, severity, nil)
		return s, s.fail(c, api, err)
	} else if err != nil {
		return nil, err
	}
	var verdicts []hostVerdict
	for _, h := range p.hosts {
		v := hostVerdict{ID: h.InstanceId, Name: h.Name, Status: h.compliance(), Reason: h.explain()}
		if r := h.Report; r != nil {
			if v.Captured = r.Ended; r.Baseline != "" {
				v.Reason = strings.TrimPrefix(v.Reason+"; baseline "+r.Baseline, "; ")
			}
			if r.Legacy() && v.Status == verdictCompliant { // it never checked its evidence
				v.Status = verdictUnknown
			}
			for _, one := range offending(r) {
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
