package metrics

import (
	"strings"
	"time"
)

// Compliance is the result of one evaluation of all rules.
type Compliance struct {
	Time  time.Time
	Rules []RuleCount
}

// RuleCount is the number of hosts with each status for one rule.
type RuleCount struct {
	Rule, Type, Severity             string
	Compliant, NonCompliant, Unknown int
	Failed                           bool // the rule could not be evaluated
}

// gauges returns four series per rule. There are no per-host series.
func (c *Compliance) gauges() []Gauge {
	if c == nil {
		return nil
	}
	all := []Gauge{{
		Name: "fleet_compliance_evaluated_timestamp_seconds", Help: "When the last evaluation of compliance started; on the leader.", Value: float64(c.Time.Unix()),
	}}
	for _, r := range c.Rules {
		rule, failed := Label{Name: "rule", Value: r.Rule}, 0.0
		if r.Failed {
			failed = 1
		}
		all = append(all, Gauge{Name: "fleet_compliance_rule_error", Help: "1 if the rule cannot be evaluated; on the leader.", Labels: []Label{rule}, Value: failed})
		for status, hosts := range map[string]int{"compliant": r.Compliant, "non_compliant": r.NonCompliant, "unknown": r.Unknown} {
			all = append(all, Gauge{
				Name: "fleet_compliance_hosts", Help: "Hosts by rule and status; on the leader.", Value: float64(hosts),
				Labels: []Label{rule, {Name: "type", Value: r.Type}, {Name: "severity", Value: strings.ToLower(r.Severity)}, {Name: "status", Value: status}},
			})
		}
	}
	return all
}
