// Package findingspec describes the result of a compliance rule on a host. It encodes that as a line
// of the audit trail, and in the AWS Security Finding Format (ASFF).
package findingspec

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/shorten"
	"fleet/node/ssm"
)

// Names of the built-in rules. They cannot collide with user-defined rules, whose names cannot
// contain a colon.
const (
	PatchRule         = "fleet:patches"
	AssociationPrefix = "state:"
)

// Types of rules.
const (
	RuleTypePatch       = "patch"
	RuleTypeAssociation = "association"
	RuleTypeQuery       = "rule"
)

// RuleType returns the type of the rule with this name.
func RuleType(rule string) string {
	switch {
	case rule == PatchRule:
		return RuleTypePatch
	case strings.HasPrefix(rule, AssociationPrefix):
		return RuleTypeAssociation
	}
	return RuleTypeQuery
}

// Status is the result of a rule on a host.
type Status string

// Statuses of findings.
const (
	Compliant    Status = "Compliant"
	NonCompliant Status = "NonCompliant"
	Drifted      Status = "Drifted" // associations only
	Failed       Status = "Failed"  // associations only
	Unknown      Status = "Unknown" // only in exports
)

// Violated reports whether the host is known to violate the rule.
func (s Status) Violated() bool { return s == NonCompliant || s == Drifted || s == Failed }

// Finding is the result of a rule on one host. It does not identify the host, and includes neither
// the rows of the rule's query nor any command output.
type Finding struct {
	Rule     string
	Version  uint32
	Title    string
	Severity string
	Document string // set for an association
	Status   Status
	Archived bool // the rule no longer applies to the host; Status is the last one
	Patches  *PatchSummary
	CVEs     string // comma-separated, for the rule about exploited vulnerabilities
}

// PatchSummary counts the patches of a scan by state.
type PatchSummary struct {
	Baseline, Operation, RebootOption string
	Started, Ended                    time.Time // zero in events

	Installed, Missing, Failed, InstalledOther, InstalledRejected, PendingReboot int
}

// Account is the AWS account that findings are for. Empty fields default to ssm.Account and ssm.Region.
type Account struct{ ID, Region string }

func (a Account) productARN() string {
	partition := "aws"
	if strings.HasPrefix(a.Region, "cn-") {
		partition = "aws-cn"
	} else if strings.HasPrefix(a.Region, "us-gov-") {
		partition = "aws-us-gov"
	}
	return fmt.Sprintf("arn:%s:securityhub:%s:%s:product/%[3]s/default", partition, a.Region, a.ID)
}

// Summary describes the finding in one sentence.
func (f *Finding) Summary(host string) string {
	subject := "rule " + f.Rule
	switch RuleType(f.Rule) {
	case RuleTypePatch:
		subject = "its patch baseline"
	case RuleTypeAssociation:
		subject = "association " + strings.TrimPrefix(f.Rule, AssociationPrefix)
	}

	switch {
	case f.Archived:
		return fmt.Sprintf("Host %s is no longer checked against %s.", host, subject)
	case f.Status == Compliant:
		return fmt.Sprintf("Host %s complies with %s.", host, subject)
	case f.Status == Failed:
		return fmt.Sprintf("Host %s failed to apply %s.", host, subject)
	case f.Status == Drifted:
		return fmt.Sprintf("Host %s has drifted from %s.", host, subject)
	case f.Status != NonCompliant:
		return fmt.Sprintf("It is unknown whether host %s complies with %s.", host, subject)
	case f.CVEs != "":
		return fmt.Sprintf("Host %s has known exploited vulnerabilities: %s.", host, strings.ReplaceAll(f.CVEs, ",", ", "))
	case f.Patches != nil:
		p := f.Patches
		return fmt.Sprintf("Host %s does not comply with %s: %d missing, %d failed, %d rejected, %d pending a reboot.",
			host, subject, p.Missing, p.Failed, p.InstalledRejected, p.PendingReboot)
	}
	return fmt.Sprintf("Host %s does not comply with %s.", host, subject)
}

// Limits of the values in an ASFF finding.
const (
	maxASFFText  = 256
	maxASFFCount = 100_000
)

// object is a JSON object.
type object = map[string]any

// asffText trims and shortens text. ASFF rejects blank strings, so fallback replaces a blank text.
func asffText(text, fallback string) string {
	trimmed := strings.TrimSpace(text)
	return shorten.Text(cmp.Or(trimmed, fallback), maxASFFText)
}

// asff returns the ASFF compliance status.
func (s Status) asff() string {
	switch {
	case s == Compliant:
		return "PASSED"
	case s.Violated():
		return "FAILED"
	}
	return "WARNING" // in ASFF, WARNING means "some information is missing"
}

// asffSeverity returns the ASFF severity label.
func (f *Finding) asffSeverity() string {
	switch {
	case f.Status == Compliant:
		return "INFORMATIONAL"
	case f.Severity == "" || f.Severity == "UNSPECIFIED": // ASFF has no such label
		return "MEDIUM"
	}
	return f.Severity
}

// ASFF returns a host's finding in ASFF, using the types that encoding/json decodes into. The
// finding's Id depends only on the host and the rule. h.ID is empty if the rule's query
// returned a name that is not a known host.
func (f *Finding) ASFF(h fleet.AuditHost, a Account, now time.Time) map[string]any {
	a.ID = cmp.Or(a.ID, ssm.Account)
	a.Region = cmp.Or(a.Region, ssm.Region)

	fullHostID := cmp.Or(string(h.ID), "name:"+h.Name)
	host := shorten.Text(fullHostID, maxASFFText)
	name := asffText(h.Name, fullHostID)

	recordState := "ACTIVE"
	if f.Archived {
		recordState = "ARCHIVED"
	}
	category := "Configuration Compliance"
	if f.Rule == PatchRule {
		category = "Patch Management/Compliance"
	}

	stamp := now.UTC().Format(fleet.AuditTimeLayout)
	finding := object{
		"SchemaVersion": "2018-10-08",
		"Id":            "fleet/" + host + "/" + f.Rule,
		"GeneratorId":   "fleet/" + f.Rule,
		"ProductArn":    a.productARN(),
		"ProductName":   "fleet",
		"AwsAccountId":  a.ID,
		"Types":         []any{"Software and Configuration Checks/" + category},
		"CreatedAt":     stamp,
		"UpdatedAt":     stamp,
		"Title":         asffText(f.Title, f.Rule),
		"Description":   f.Summary(name),
		"Severity":      object{"Label": f.asffSeverity()},
		"Compliance":    object{"Status": f.Status.asff()},
		"RecordState":   recordState,
		"ProductFields": object{"fleet/Rule": f.Rule, "fleet/RuleType": RuleType(f.Rule), "fleet/Status": string(f.Status)},
		"Resources": []any{object{
			"Type":    "Other",
			"Id":      ssm.ARN("managed-instance/" + host),
			"Details": object{"Other": object{"InstanceId": host, "Name": name}},
		}},
	}
	if f.Patches != nil {
		finding["PatchSummary"] = f.Patches.asff()
	}
	return finding
}

func (p *PatchSummary) asff() object {
	count := func(n int) float64 { return float64(min(max(n, 0), maxASFFCount)) }
	summary := object{
		"Id":                     asffText(p.Baseline, "unknown"),
		"InstalledCount":         count(p.Installed),
		"MissingCount":           count(p.Missing),
		"FailedCount":            count(p.Failed),
		"InstalledOtherCount":    count(p.InstalledOther),
		"InstalledRejectedCount": count(p.InstalledRejected),
		"InstalledPendingReboot": count(p.PendingReboot),
	}

	// The remaining fields are optional, and are omitted if they have no value.
	if operation := strings.TrimSpace(p.Operation); operation != "" {
		summary["Operation"] = shorten.Text(operation, maxASFFText)
	}
	if option := strings.TrimSpace(p.RebootOption); option != "" {
		summary["RebootOption"] = shorten.Text(option, maxASFFText)
	}
	if !p.Started.IsZero() {
		summary["OperationStartTime"] = p.Started.UTC().Format(time.RFC3339)
	}
	if !p.Ended.IsZero() {
		summary["OperationEndTime"] = p.Ended.UTC().Format(time.RFC3339)
	}
	return summary
}

// Evaluation is the result of evaluating all rules.
type Evaluation struct {
	Time  time.Time
	Rules []RuleCount
}

// RuleCount is the number of hosts with each status for one rule.
type RuleCount struct {
	Rule, Type, Severity             string
	Compliant, NonCompliant, Unknown int
	Failed                           bool // the rule could not be evaluated
}
