package events

// Changes of findings, as lines of the audit trail and as events.

import (
	"cmp"
	"strconv"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/association"
)

// SourceSecurityHub is the source of events with findings.
const SourceSecurityHub = "aws.securityhub"

// Detail types of compliance.
const (
	TypeCompliance      = "Configuration Compliance State Change"
	TypeHostAssociation = "EC2 State Manager Instance Association State Change"
	TypeFindings        = "Security Hub Findings - Imported"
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
			"Title":    cutAt(f.Title, 256),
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
		a.Detail["CVEs"] = cutAt(f.CVEs, 1024)
	}
	if f.Version != 0 {
		a.Detail["Version"] = strconv.FormatUint(uint64(f.Version), 10)
	}
	if p := f.Patches; p != nil {
		a.Detail["Baseline"] = cutAt(p.Baseline, 256)
		a.Detail["Operation"] = cutAt(p.Operation, 16)
		for key, n := range p.counts() {
			a.Detail[key] = strconv.Itoa(*n)
		}
	}
	return a
}

// finding is the inverse of Finding.Activity.
func (l Line) finding() (f Finding, previous Status) {
	r := l.Record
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
			*n = l.number(key)
		}
	}
	return f, previous
}

// compliance returns the events of a line about a host's compliance or association status.
func (l Line) compliance() (all []Event) {
	f, previous := l.finding()
	at, _ := time.Parse(fleet.AuditTimeLayout, l.Record.Time) // the state machine formatted it
	known := f.Status == Compliant || f.Status.Violated()

	for _, h := range l.Record.Hosts {
		summary := f.Summary(h.Name)
		if known && f.Status != previous && l.Record.Action == fleet.ActionAssociation {
			resources := []string{hostARN(h.ID), arn("document/" + f.Document), associationARN(l.Record.Target)}
			d := l.associationDetail(&f, h, summary)
			all = append(all, l.hostEvent(h, SourceSSM, TypeHostAssociation, summary, f.Status == Failed, resources, d))
		}

		flipped := f.Status.Violated() != previous.Violated()
		urgent := f.CVEs != "" // each new CVE is reported, even if the host already violated the rule
		if known && (flipped || urgent) {
			d := complianceDetail(&f, h, at)
			all = append(all, l.hostEvent(h, SourceSSM, TypeCompliance, summary, urgent, []string{hostARN(h.ID)}, d))
		}

		finding := f.ASFF(h, Account{}, at)
		resource := finding["ProductArn"].(string) + "/" + finding["Id"].(string)
		d := detail{"findings": []any{finding}}
		all = append(all, l.hostEvent(h, SourceSecurityHub, TypeFindings, summary, false, []string{resource}, d))
	}
	return all
}

// complianceTypes maps rule types to SSM's compliance types.
var complianceTypes = map[string]string{
	RuleTypePatch:       "Patch",
	RuleTypeAssociation: "Association",
	RuleTypeQuery:       "Custom:Rule",
}

func complianceDetail(f *Finding, h fleet.AuditHost, at time.Time) detail {
	d := detail{
		"resource-type":     "managed-instance",
		"resource-id":       string(h.ID),
		"compliance-status": "non_compliant",
		"compliance-type":   complianceTypes[RuleType(f.Rule)],
		"last-runtime":      at.Format(time.RFC3339),
		"severity":          strings.ToLower(cmp.Or(f.Severity, "UNSPECIFIED")),
		"rule":              f.Rule,
	}

	if f.Status == Compliant {
		d["compliance-status"] = "compliant"
	}
	if f.CVEs != "" {
		d["cves"] = strings.Split(f.CVEs, ",")
	}
	if f.Patches != nil {
		d["patch-baseline-id"] = f.Patches.Baseline
	}
	return d
}

// associationDetail returns the event detail for a change of a host's association status.
// Drift maps to SSM's status Success, because the run that detected it succeeded.
func (l Line) associationDetail(f *Finding, h fleet.AuditHost, summary string) detail {
	d := detail{
		"association-id":                   association.ID(l.Record.Target),
		"association-name":                 l.Record.Target,
		"association-version":              l.Record.Detail["Version"],
		"instance-id":                      string(h.ID),
		"document-name":                    f.Document,
		"status":                           "Success",
		"detailed-status":                  string(f.Status),
		"execution-summary":                summary,
		"instance-association-cwe-version": "1",
	}
	if f.Status == Failed {
		d["status"] = "Failed"
	}
	return d
}
