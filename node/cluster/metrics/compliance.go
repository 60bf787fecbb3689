package metrics

import (
	"strings"

	"fleet/node/spec/findingspec"
)

// complianceGauges returns four series per rule. There are no per-host series.
func complianceGauges(c *findingspec.Evaluation) []Gauge {
	if c == nil {
		return nil
	}

	var all gaugeList
	all.add("fleet_compliance_evaluated_timestamp_seconds", "When the last evaluation of compliance started; on the leader.",
		float64(c.Time.Unix()))
	for _, r := range c.Rules {
		rule := Label{Name: "rule", Value: r.Rule}
		all.add("fleet_compliance_rule_error", "1 if the rule cannot be evaluated; on the leader.", oneIf(r.Failed), rule)

		byStatus := map[string]int{"compliant": r.Compliant, "non_compliant": r.NonCompliant, "unknown": r.Unknown}
		for status, hosts := range byStatus {
			all.add("fleet_compliance_hosts", "Hosts by rule and status; on the leader.", float64(hosts),
				rule,
				Label{Name: "type", Value: r.Type},
				Label{Name: "severity", Value: strings.ToLower(r.Severity)},
				Label{Name: "status", Value: status})
		}
	}
	return all
}
