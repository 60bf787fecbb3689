package compliance

// Built-in rules exist once the fleet has their data. Their names contain a colon, which the name
// of a stored rule cannot.

import (
	"context"
	"fmt"
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/query"
	"fleet/node/spec/advisory"
)

// Names of built-in rules.
const (
	ExploitedRule   = "fleet:exploited"
	HardeningPrefix = "hardening:" // followed by the profile
)

const exploitedQuery = `-- title: Hosts have no known exploited vulnerabilities
-- severity: critical
SELECT node, node_id, group_concat(DISTINCT CVE ORDER BY CVE) AS CVEs FROM cve WHERE Exploited AND AcceptedUntil IS NULL GROUP BY node_id`

const hardeningQuery = `-- title: Hosts pass the hardening profile %s
-- severity: medium
SELECT node, node_id, FailedCount, PassedCount, ManualCount, Content, ContentSHA256, EndTime, ResultSHA256 FROM scap_summary WHERE Profile = %s AND FailedCount > 0`

// builtInRules returns the rules for exploited vulnerabilities and, if scans is set, for each hardening profile.
func builtInRules(ctx context.Context, api *client.Client, at string, scans bool) (rules []fleet.DefinitionView, _ error) {
	sets, err := definitions.All(ctx, api, fleet.AdvisoriesType)
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(sets, func(v fleet.DefinitionView) bool { return v.Name == string(advisory.KEV) }) {
		rules = append(rules, fleet.DefinitionView{Name: ExploitedRule, Content: exploitedQuery})
	}
	if !scans {
		return rules, nil
	}

	profiles, err := hardeningProfiles(ctx, api, at)
	if err != nil {
		return nil, fmt.Errorf("cannot list the hardening profiles: %w", err)
	}
	for _, profile := range profiles {
		rules = append(rules, fleet.DefinitionView{
			Name:    HardeningPrefix + profile,
			Content: fmt.Sprintf(hardeningQuery, profile, query.Literal(profile)),
		})
	}
	return rules, nil
}
