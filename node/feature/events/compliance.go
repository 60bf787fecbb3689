package events

// Changes of findings, as lines of the audit trail and as events.

import (
	"cmp"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/node/spec/findingspec"
)

// SourceSecurityHub is the source of events with findings.
const SourceSecurityHub = "aws.securityhub"

// Detail types of compliance.
const (
	TypeCompliance      = "Configuration Compliance State Change"
	TypeHostAssociation = "EC2 State Manager Instance Association State Change"
	TypeFindings        = "Security Hub Findings - Imported"
)

// complianceEvents returns the events of a line about a host's compliance or association status.
func (l Line) complianceEvents() (all []Event) {
	f, previous := findingspec.FromRecord(l.Record)
	at, _ := time.Parse(fleet.AuditTimeLayout, l.Record.Time) // the state machine formatted it
	known := f.Status == findingspec.Compliant || f.Status.Violated()

	for _, h := range l.Record.Hosts {
		summary := f.Summary(h.Name)
		if f.Status == findingspec.Failed && !l.OmitCauses {
			summary = formatSummary(strings.TrimSuffix(summary, "."), "", "fleet state show "+l.Record.Target)
		}

		if known && f.Status != previous && l.Record.Action == fleet.ActionAssociation {
			resources := []string{hostARN(h.ID), arn("document/" + f.Document), associationARN(l.Record.Target)}
			d := l.associationDetail(&f, h, summary)
			all = append(all, l.hostEvent(h, SourceSSM, TypeHostAssociation, summary, f.Status == findingspec.Failed, resources, d))
		}

		flipped := f.Status.Violated() != previous.Violated()
		urgent := f.CVEs != "" // each new CVE is reported, even if the host already violated the rule
		if known && (flipped || urgent) {
			d := complianceDetail(&f, h, at)
			all = append(all, l.hostEvent(h, SourceSSM, TypeCompliance, summary, urgent, []string{hostARN(h.ID)}, d))
		}

		finding := f.ASFF(h, findingspec.Account{}, at)
		resource := finding["ProductArn"].(string) + "/" + finding["Id"].(string)
		d := detail{"findings": []any{finding}}
		all = append(all, l.hostEvent(h, SourceSecurityHub, TypeFindings, summary, false, []string{resource}, d))
	}
	return all
}

// complianceTypes maps rule types to SSM's compliance types.
var complianceTypes = map[string]string{
	findingspec.RuleTypePatch:       "Patch",
	findingspec.RuleTypeAssociation: "Association",
	findingspec.RuleTypeQuery:       "Custom:Rule",
}

func complianceDetail(f *findingspec.Finding, h fleet.AuditHost, at time.Time) detail {
	d := detail{
		"resource-type":     "managed-instance",
		"resource-id":       string(h.ID),
		"compliance-status": "non_compliant",
		"compliance-type":   complianceTypes[findingspec.RuleType(f.Rule)],
		"last-runtime":      at.Format(time.RFC3339),
		"severity":          strings.ToLower(cmp.Or(f.Severity, "UNSPECIFIED")),
		"rule":              f.Rule,
	}

	if f.Status == findingspec.Compliant {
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
func (l Line) associationDetail(f *findingspec.Finding, h fleet.AuditHost, summary string) detail {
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
	if f.Status == findingspec.Failed {
		d["status"] = "Failed"
	}
	return d
}
