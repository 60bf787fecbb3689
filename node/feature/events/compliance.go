package events

// A finding is the result of one compliance rule on a host. Each association (a document that hosts
// apply to keep a desired state) also counts as a rule. The audit trail has a line for each change
// of a finding, and this file turns that line into the events that AWS would send.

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
// Each host gets up to three:
//
//   - TypeHostAssociation, if the status of an association has changed;
//   - TypeCompliance, if the host has started or stopped violating the rule, or has exploited CVEs;
//   - TypeFindings, always.
func (l Line) complianceEvents() (all []Event) {
	f, previous := findingspec.FromRecord(l.Record)
	at, _ := time.Parse(fleet.AuditTimeLayout, l.Record.Time) // the state machine formatted it

	statusIsKnown := f.Status == findingspec.Compliant || f.Status.Violated()
	associationChanged := l.Record.Action == fleet.ActionAssociation && f.Status != previous
	associationFailed := f.Status == findingspec.Failed
	complianceChanged := f.Status.Violated() != previous.Violated()
	hasExploitedCVEs := f.CVEs != "" // each new CVE is reported, even if the host already violated the rule

	for _, h := range l.Record.Hosts {
		summary := f.Summary(h.Name)
		if associationFailed && !l.OmitCauses {
			// The finding does not include the reason, so name the command that shows it.
			const noReason = ""
			command := "fleet state show " + l.Record.Target
			summary = formatSummary(strings.TrimSuffix(summary, "."), noReason, command)
		}

		if statusIsKnown && associationChanged {
			resources := []string{hostARN(h.ID), arn("document/" + f.Document), associationARN(l.Record.Target)}
			d := l.associationDetail(&f, h, summary)
			all = append(all, l.hostEvent(h, SourceSSM, TypeHostAssociation, summary, associationFailed, resources, d))
		}

		if statusIsKnown && (complianceChanged || hasExploitedCVEs) {
			isFailure := hasExploitedCVEs // other violations are not reported as failures
			d := complianceDetail(&f, h, at)
			all = append(all, l.hostEvent(h, SourceSSM, TypeCompliance, summary, isFailure, []string{hostARN(h.ID)}, d))
		}

		all = append(all, l.securityHubEvent(&f, h, summary, at))
	}
	return all
}

// securityHubEvent returns the event with a host's finding in the AWS Security Finding Format (ASFF).
func (l Line) securityHubEvent(f *findingspec.Finding, h fleet.AuditHost, summary string, at time.Time) Event {
	var defaultAccount findingspec.Account
	finding := f.ASFF(h, defaultAccount, at)
	resource := finding["ProductArn"].(string) + "/" + finding["Id"].(string) // ASFF always sets both

	const isFailure = false
	d := detail{"findings": []any{finding}}
	return l.hostEvent(h, SourceSecurityHub, TypeFindings, summary, isFailure, []string{resource}, d)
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
