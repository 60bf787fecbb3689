package patchcmd

import (
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/flagdef"
	"fleet/node/operator"
	"fleet/node/operator/patching"
	"fleet/node/spec/patchspec"
)

// "fleet patch status" prints the stored result of each host's last scan or installation, without
// contacting the host.

// load reads the stored results, and applies --max-age.
func (p *patchView) load() error {
	age, err := cmdenv.Opt.MaxAge.Duration(p.c)
	if err != nil {
		return err
	}
	return p.Load(p.c.Context, p.api, patching.MaxAge{Duration: age, Text: cmdenv.Opt.MaxAge.Get(p.c)})
}

// Values of --by.
const (
	byHost  = "host"
	byPatch = "patch"
)

func patchStatus(env *cmdenv.Env, c *cli.Context) error {
	by := opt.By.Get(c)
	if opt.By.IsSet(c) && by != byHost && by != byPatch {
		return operator.UnknownValue("--by", by, byHost, byPatch)
	}

	p, err := connectPatchView(env, c, defaultToAllHosts)
	if err != nil {
		return err
	}
	defer p.api.Close()

	// On a past day, the fleet may have had hosts that it no longer has.
	if cmdenv.Opt.At.IsSet(c) {
		allHosts := !flagdef.AnySet(c, cmdenv.Opt.Node, cmdenv.Opt.Target, cmdenv.Opt.Exclude, cmdenv.Opt.Label)
		if err := p.HostsOfTheDay(c.Context, p.api, allHosts); err != nil {
			return err
		}
	}
	if err := p.load(); err != nil {
		return err
	}

	form := cmdenv.Opt.Output.Get(c)
	switch {
	case form == cmdenv.FormCSV && by == byPatch:
		return cmdenv.WriteRows(env.Out, patchRecords(p.Set))
	case form == cmdenv.FormTable && by != byPatch:
		return env.Print(c, cmdenv.Result{Table: p.writeOverview})
	}
	p.notesToStderr = true
	return p.printStatus()
}

// writeCSV writes the patch state for auditors, one record per host. Counts that are not known are empty.
func (p *patchView) writeCSV() error {
	header := []string{
		"as_of", "host", "host_id", "status", "reason", "patch_group",
		"system", "baseline", "scanned", "scan_age_hours", "missing", "failed", "critical", "patches",
		"pending_updates", "security_waiting", "security_rejected", "security_pinned", "security_not_approved",
		"snapshot", "snapshot_created",
	}

	rows := [][]string{header}
	asOf := p.AsOf()
	for _, h := range p.Sorted() {
		row := []string{asOf.UTC().Format(time.RFC3339), h.Name, string(h.InstanceId), h.Verdict(), h.Explain(), h.PatchGroup}
		if h.Report != nil && h.Report.Product != "" {
			row = append(row, reportCells(h.Report, asOf)...)
		}
		unknown := make([]string, len(header)-len(row))
		rows = append(rows, append(row, unknown...))
	}
	return cmdenv.WriteRows(p.env.Out, rows)
}

// reportCells returns the CSV cells from "system" on, as far as r has data for them.
func reportCells(r *patchspec.Report, asOf time.Time) []string {
	var names []string
	critical := 0
	for _, one := range patching.Offending(r) {
		names = append(names, one.Name+"="+cmdenv.FirstOf(one.Offered, one.Version))
		if one.Critical() {
			critical++
		}
	}

	ageHours := max(0, int(asOf.Sub(r.Ended).Hours()))
	cells := []string{
		r.Product,
		r.Baseline,
		r.Ended.Format(time.RFC3339),
		strconv.Itoa(ageHours),
		strconv.Itoa(r.Counts[patchspec.Missing]),
		strconv.Itoa(r.Counts[patchspec.Failed]),
		strconv.Itoa(critical),
		strings.Join(names, " "),
	}
	if r.Legacy() { // a stored report of 0.2.0 lacks the remaining columns
		return cells
	}

	cells = append(cells,
		strconv.Itoa(r.Pending),
		strconv.Itoa(r.Security.Waiting),
		strconv.Itoa(r.Security.Rejected),
		strconv.Itoa(r.Security.Pinned),
		strconv.Itoa(r.Security.Unapproved))
	if r.Snapshot != nil {
		cells = append(cells, r.Snapshot.Name, r.Snapshot.Created.Format(time.RFC3339))
	}
	return cells
}
