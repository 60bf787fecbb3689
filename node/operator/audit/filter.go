package audit

import (
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
)

// The values of the filters Kinds and Outcomes.
var (
	Kinds    = []string{"change", "session", "read", "denial", "event"}
	Outcomes = []string{
		"Success", "Failed", "Denied", "TimedOut", "Cancelled", "Pending", "InProgress", "Incomplete", "Skipped", "Missed", "Unknown",
		"Compliant", "NonCompliant", "Drifted", "Archived",
	}
)

// Actions lists the API operations and the other actions of this release.
func Actions() []string {
	operations := operator.Map(ops.All, func(op ops.Operation) string { return op.Name })
	return append(operations,
		fleet.ActionConnect, "RelaySession", "AppointOperator", policy.Read, fleet.ActionLogin, fleet.ActionStartAudit,
		fleet.ActionJoin, fleet.ActionLeave, fleet.ActionChangeAddress,
		fleet.ActionRestore, fleet.ActionRecover, fleet.ActionChangeRoot, fleet.ActionConfirmRoot,
		fleet.ActionChangeTrust, fleet.ActionRaiseLevel, fleet.ActionGossipKey, fleet.ActionSecretKey, fleet.ActionEndSession,
		fleet.ActionHostResult, fleet.ActionEndCommand, fleet.ActionExecution, fleet.ActionStep,
		fleet.ActionHostLost, fleet.ActionHostBack, fleet.ActionStartGroupUse, fleet.ActionEndGroupUse, fleet.ActionSessionCommand,
		fleet.ActionPatchReport, fleet.ActionWindowUpcoming, fleet.ActionEventCovered, fleet.ActionParameterPolicy,
		fleet.ActionWarning, fleet.ActionWarningCleared, fleet.ActionCompliance, fleet.ActionAssociation,
		fleet.ActionCopyAudit, fleet.ActionLoseAudit, fleet.ActionRepairAudit)
}

// A Filter is a search as a user types it. Each item of a list may hold several values,
// separated by commas.
type Filter struct {
	Operators, Actions, Kinds, Outcomes, Hosts, Targets, Addresses, Accounts []string

	Text string
	All  bool // include the results of single hosts and other events
}

// A FilterList is one of the lists of a Filter.
type FilterList struct {
	Flag   string // its name in errors
	Values *[]string
	known  []string
}

// Lists returns the lists of a filter.
func (f *Filter) Lists() []FilterList {
	return []FilterList{
		{Flag: "operator", Values: &f.Operators},
		{Flag: "action", Values: &f.Actions},
		{Flag: "kind", Values: &f.Kinds, known: Kinds},
		{Flag: "outcome", Values: &f.Outcomes, known: Outcomes},
		{Flag: "host", Values: &f.Hosts},
		{Flag: "target", Values: &f.Targets},
		{Flag: "address", Values: &f.Addresses},
		{Flag: "user", Values: &f.Accounts},
	}
}

// Request validates a filter and returns its request, without a period or a limit.
func (f Filter) Request() (req fleet.ListAuditRequest, err error) {
	for _, list := range f.Lists() {
		*list.Values = operator.SplitCommas(*list.Values)
		for _, v := range *list.Values {
			if list.known != nil && !slices.ContainsFunc(list.known, func(k string) bool { return strings.EqualFold(k, v) }) {
				return req, operator.UnknownValue("--"+list.Flag, v, list.known...)
			}
		}
	}

	if hosts := strings.Join(f.Hosts, ","); nodeset.IsExpression(hosts) {
		const maxHosts = 1000
		f.Hosts, err = nodeset.Expand(hosts, maxHosts, nodeset.Fleet{})
		if err != nil {
			return req, operator.Usagef("--host: %s", err).WithHint("use names, IDs or ranges such as web[01-20]")
		}
		if len(f.Hosts) == 0 {
			return req, operator.Usagef("--host %s names no host", hosts)
		}
	}

	for _, address := range f.Addresses {
		if err := CheckAddress(address); err != nil {
			return req, operator.Usagef("--address: %s", err)
		}
	}

	// These filters may ask for the very lines that a brief list leaves out.
	specific := len(f.Hosts) > 0 || len(f.Kinds) > 0 || len(f.Actions) > 0
	return fleet.ListAuditRequest{
		Operators: f.Operators,
		Actions:   f.Actions,
		Kinds:     f.Kinds,
		Outcomes:  f.Outcomes,
		Hosts:     f.Hosts,
		Targets:   f.Targets,
		Addresses: f.Addresses,
		Accounts:  f.Accounts,
		Text:      f.Text,
		Brief:     !f.All && !specific,
	}, nil
}

// ParsePeriod reads the ends of a period (see operator.ParseWhen). An empty end is open.
func ParsePeriod(since, until string, now time.Time) (p fleet.AuditPeriod, err error) {
	if since != "" {
		p.Since, err = operator.ParseWhen("since", since, now, false)
		if err != nil {
			return p, err
		}
	}
	if until != "" {
		p.Until, err = operator.ParseWhen("until", until, now, true)
		if err == nil && !p.Since.Before(p.Until) {
			err = operator.Usagef("--since %s is not before --until %s", since, until)
		}
	}
	return p, err
}
