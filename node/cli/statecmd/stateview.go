package statecmd

// How associations are printed.

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/staterollout"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/associations"
	"fleet/node/operator/windows"
	"fleet/node/spec/association"
	"fleet/node/spec/nodeset"
)

var syncWords = map[fleet.SyncStatus]string{
	fleet.SyncInSync:    "in sync",
	fleet.SyncCorrected: "corrected",
	fleet.SyncDrifted:   "drifted",
	fleet.SyncFailed:    "failed",
	fleet.SyncUnknown:   "unknown",
}

func versionNumber(version uint32) string {
	if version == 0 {
		return ""
	}
	return fmt.Sprint(version)
}

func parametersText(values map[string][]string) string {
	var pairs []string
	for _, name := range slices.Sorted(maps.Keys(values)) {
		pair := display.WithoutSecrets(name + "=" + strings.Join(values[name], ","))
		pairs = append(pairs, display.Truncate(pair, display.MaxHostList))
	}
	return strings.Join(pairs, " ")
}

func writeAssociation(w io.Writer, d *associations.Detail, unapplied []string) {
	a := d.Content
	task := &association.Rollout(a).Tasks[0]
	var last string
	if r := d.Rollout; r != nil {
		last = display.JoinNonEmpty(": ", display.Date(r.Due)+" "+string(r.Status), windows.Summary(r))
	}

	display.WriteProperties(w,
		"name", d.Name,
		"description", d.Description,
		"version", fmt.Sprint(d.Version),
		"active version", cmdenv.FirstOf(versionNumber(d.ActiveVersion), "none"),
		"changed", display.Date(d.Modified),
		"owner", string(d.Owner),
		"action", windows.TaskAction(task, display.ScriptCell),
		"parameters", parametersText(a.Parameters),
		"targets", strings.Join(operator.Map(a.Targets, windows.TargetText), "; "),
		"schedule", associations.ScheduleText(a),
		"mode", a.Mode,
		"severity", strings.ToLower(d.Severity),
		"rollout limits", windows.TaskLimits(task),
		"scripts", strings.ToLower(strings.Join(association.HooksOf(a).Names(), ", ")),
		"last rollout", last,
		"hosts", staterollout.SyncText(d.Hosts),
		"notes", associations.Notes(&d.AssociationView, unapplied))

	statuses := display.NewTable("STATUS", "COUNT", "HOSTS", "DETAILS")
	for _, g := range associations.Groups(d.HostStatus) {
		hosts := display.Truncate(nodeset.Fold(g.Hosts), display.MaxHostList)
		statuses.Add(syncWords[g.Status], fmt.Sprint(len(g.Hosts)), hosts, display.JoinNonEmpty("; ", g.Reason, g.Changes))
	}

	drift := display.NewTable("RECURRING DRIFT", "CORRECTIONS IN 7 DAYS", "LAST", "CHANGES")
	for _, h := range d.HostStatus {
		if h.RecurringDrift {
			drift.Add(h.Host, fmt.Sprint(h.Corrections), display.Date(h.LastCorrected), h.Changes)
		}
	}

	for _, t := range []*display.Table{statuses, drift} {
		if len(t.Rows) > 1 { // the first row is the header
			fmt.Fprintln(w)
			t.Write(w)
		}
	}
}

// writeRollouts lists the first n rollouts. The rest of all is needed only to compare each rollout
// with the previous one. The table has the NAME column only if named is set.
func writeRollouts(w io.Writer, all []fleet.ExecutionView, n int, named bool) {
	t := display.NewTable("NAME", "ROLLOUT", "TIME", "VERSION", "STARTED BY", "STATUS", "ACTIVATED", "RESULT", "PERSON")
	for i, r := range all[:n] {
		by := associations.StartedBy(all[i:])
		activated := "no"
		if r.Activated {
			activated = "yes"
		}
		t.Add(r.Name, display.ShortRunID(&r), display.Date(r.Due), versionNumber(r.Version), by,
			string(r.Status), activated, windows.Summary(&r), display.PersonCell(r.Person, r.StartedBy))
	}

	if !named {
		t.Rows = operator.Map(t.Rows, func(row []string) []string { return row[1:] })
	}
	t.Write(w)
}

func writeHostRuns(w io.Writer, runs []fleet.AssociationRun, next fleet.Instant) {
	t := display.NewTable("STARTED", "TOOK", "VERSION", "STARTED BY", "STATUS", "DETAILS")
	for _, r := range runs {
		var took string
		status := "running"
		if r.Ended != 0 {
			took = display.Short(time.Duration(r.Ended.Nanos() - r.Started.Nanos()))
			status = syncWords[r.Status]
		}
		by := "the host"
		if r.Rollout {
			by = "a rollout"
		}
		details := display.JoinNonEmpty("; ", r.Reason, strings.Join(r.Changes, "; "))
		t.Add(display.Date(r.Started), took, versionNumber(r.Version), by, status, details)
	}
	t.Write(w)

	if next != 0 {
		fmt.Fprintf(w, "\nnext run: %s\n", display.Date(next))
	}

	latest := slices.IndexFunc(runs, func(r fleet.AssociationRun) bool { return r.Ended != 0 })
	if latest >= 0 && runs[latest].Output != "" {
		output := display.Escape(strings.TrimRight(runs[latest].Output, "\n"))
		fmt.Fprintf(w, "\noutput of the run at %s:\n%s\n", display.Date(runs[latest].Started), output)
	}
}
