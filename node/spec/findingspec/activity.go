package findingspec

import (
	"strconv"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/shorten"
)

// outcomeArchived is the outcome of a line that archives findings.
const outcomeArchived = "Archived"

func (p *PatchSummary) counts() map[string]*int {
	return map[string]*int{
		"Installed":         &p.Installed,
		"Missing":           &p.Missing,
		"Failed":            &p.Failed,
		"InstalledOther":    &p.InstalledOther,
		"InstalledRejected": &p.InstalledRejected,
		"PendingReboot":     &p.PendingReboot,
	}
}

// Activity returns the line that reports a change from the previous status, which is empty for a
// new finding. It has no hosts and no times, so that hosts with the same change can share it.
func (f *Finding) Activity(previous Status) fleet.Activity {
	a := fleet.Activity{
		Kind:    fleet.AuditEvent,
		Action:  fleet.ActionCompliance,
		Outcome: string(f.Status),
		Target:  f.Rule,
		Detail: map[string]string{
			"Previous": string(previous),
			"Title":    shorten.Text(f.Title, 256),
			"Severity": f.Severity,
			"Document": f.Document,
		},
	}

	if name, ok := strings.CutPrefix(f.Rule, AssociationPrefix); ok {
		a.Action = fleet.ActionAssociation
		a.Target = name
	}
	if f.Archived {
		a.Outcome = outcomeArchived
	}

	if f.CVEs != "" {
		a.Detail["CVEs"] = shorten.Text(f.CVEs, 1024)
	}
	if f.Version != 0 {
		a.Detail["Version"] = strconv.FormatUint(uint64(f.Version), 10)
	}
	if p := f.Patches; p != nil {
		a.Detail["Baseline"] = shorten.Text(p.Baseline, 256)
		a.Detail["Operation"] = shorten.Text(p.Operation, 16)
		for key, n := range p.counts() {
			a.Detail[key] = strconv.Itoa(*n)
		}
	}
	return a
}

// FromRecord is the inverse of Finding.Activity.
func FromRecord(r *fleet.AuditRecord) (f Finding, previous Status) {
	previous = Status(r.Detail["Previous"])
	f = Finding{
		Rule:     r.Target,
		Title:    r.Detail["Title"],
		Severity: r.Detail["Severity"],
		Document: r.Detail["Document"],
		Status:   Status(r.Outcome),
		CVEs:     r.Detail["CVEs"],
	}

	if r.Action == fleet.ActionAssociation {
		f.Rule = AssociationPrefix + r.Target
	}
	if r.Outcome == outcomeArchived {
		f.Archived = true
		f.Status = previous
	}
	if baseline := r.Detail["Baseline"]; baseline != "" {
		f.Patches = &PatchSummary{Baseline: baseline, Operation: r.Detail["Operation"]}
		for key, n := range f.Patches.counts() {
			*n, _ = strconv.Atoi(r.Detail[key]) // a missing count is zero
		}
	}
	return f, previous
}
