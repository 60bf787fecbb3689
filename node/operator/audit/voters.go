package audit

import (
	"context"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
)

// VerifyVoters has each voter check its trail, and compares the voters. Verdict judges the result.
func VerifyVoters(ctx context.Context, api *client.Client) (*fleet.VerifyAuditResult, error) {
	return api.VerifyAudit(ctx)
}

// VotersWith returns the names of the voters that have a status.
func VotersWith(found *fleet.VerifyAuditResult, status string) (names []string) {
	for _, v := range found.Voters {
		if v.Status == status {
			names = append(names, v.Name)
		}
	}
	return names
}

// Verdict returns an error if the trails differ or are damaged, and otherwise a warning if
// a voter was not checked. With neither, the trail is intact.
func Verdict(found *fleet.VerifyAuditResult) (unverified []fleet.Warning, _ error) {
	var problems []fleet.AuditProblem
	for _, v := range found.Voters {
		problems = append(problems, v.Problems...)
	}

	switch {
	case len(VotersWith(found, fleet.AuditDiffers)) > 0:
		return nil, fleet.Errorf(fleet.Conflict, "the voters have different audit trails").
			WithHint("keep a copy of each voter's data directory, then replace the voter that disagrees with the others: fleet quorum replace --help")

	case len(problems) > 0:
		hint := "the voter repairs its trail, and keeps each damaged file in quorum/audit/damaged: move those copies elsewhere to clear this report"
		if slices.ContainsFunc(problems, func(p fleet.AuditProblem) bool { return !p.Repairable }) {
			hint = "keep a copy of each damaged file as evidence, but do not delete it: for some, no voter that answered has an intact copy. " +
				"Bring offline voters back and verify again, or restore the files from a file backup"
		}
		damaged := strings.Join(VotersWith(found, fleet.AuditDamaged), ", ")
		return nil, fleet.Errorf(fleet.Conflict, "the audit trail is damaged on %s", damaged).WithHint("%s", hint)

	case len(found.Voters) == 0 || len(VotersWith(found, fleet.AuditIntact)) < len(found.Voters):
		unknown := strings.Join(VotersWith(found, fleet.AuditUnknown), ", ")
		return []fleet.Warning{{Message: "not verified: " + unknown, Remedy: "check the voters with: fleet quorum ls"}}, nil
	}
	return nil, nil
}
